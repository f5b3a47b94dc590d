package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/backups"
	"github.com/quorate/quorate/internal/backups/archive"
)

// This file finds what a continuous backup has of the stores that are wanted.

// clockSlack is by how much the clock that stamps a store's events may be behind the one that dates the packs.
const clockSlack = 10 * time.Second

func (s *Source) openLog(ctx context.Context, log *archive.Log) error {
	r := &s.request
	if r.Point != nil && r.Point.Position > 0 {
		return backups.Usagef("a continuous backup is restored up to a time, and not a position; " +
			"give the time at which the store accepted that event")
	}
	newest, err := log.StateAfter(ctx, log.Entries)
	if errors.Is(err, archive.ErrNoCatalogue) {
		return fmt.Errorf("%s: %w; each store's newest full backup can be restored from a copy of its file", r.Bucket,
			err)
	} else if err != nil {
		return err
	}
	s.Catalogue, s.names = newest.Catalogue, newest.ByName()
	s.Expired = !r.at().IsZero() && newest.KeepFor > 0 && time.Since(r.at()) > newest.KeepFor
	for _, bad := range newest.Damage {
		damaged(&s.Damage, bad).Unknown = slices.Contains(newest.Lost, bad.Object)
	}
	var lives []*archive.Life
	for name := range s.names {
		if life, why := s.lifeOf(name); r.wants(name) && life != nil {
			lives = append(lives, life)
		} else if r.wants(name) {
			s.LeftOut = append(s.LeftOut, *why)
		}
	}
	start, end, err := s.window(ctx, log, newest, lives)
	if err == nil && r.Config {
		err = s.readConfigs(ctx, log, start, newest)
	}
	if err != nil {
		return err
	}
	return s.gather(ctx, log, lives, start, end)
}

// window returns the state at the point, which has the bases, and one that has all writes up to the point.
func (s *Source) window(
	ctx context.Context, log *archive.Log, newest *archive.State, lives []*archive.Life,
) (start, end *archive.State, err error) {
	at := s.request.at()
	if at.IsZero() || !at.Before(newest.Last.Time) {
		return newest, newest, nil
	}
	n := len(log.UpTo(at))
	for start, err = log.StateAfter(ctx, log.Entries[:n]); errors.Is(err, archive.ErrNoCatalogue); {
		n += 1 + slices.IndexFunc(log.Entries[n:],
			func(e archive.Entry) bool { return e.Whole }) // newest has found one
		s.Earliest = log.Entries[n-1].Time
		start, err = log.StateAfter(ctx, log.Entries[:n])
	}
	if err != nil {
		return nil, nil, err
	}
	n = min(max(n, len(log.UpTo(at.Add(clockSlack))))+1, len(log.Entries))
	if end, err = log.StateAfter(ctx, log.Entries[:n]); err != nil {
		return nil, nil, err
	}
	if slices.ContainsFunc(lives, func(l *archive.Life) bool {
		then := end.Lives[l.Key]
		return then == nil || then.Base == nil || !then.Created.Equal(l.Created) || end.CoverOf(l.Store).Before(at)
	}) {
		end = newest
	}
	for _, bad := range slices.Concat(start.Damage, end.Damage) {
		damaged(&s.Damage, bad)
	}
	return start, end, nil
}

func (s *Source) readConfigs(ctx context.Context, log *archive.Log, start, newest *archive.State) (err error) {
	s.Config, err = s.readConfig(ctx, log, start)
	s.ConfigIsBehind = s.Config.Time.Before(start.Point)
	if err != nil || start == newest {
		return err
	}
	later, err := s.readConfig(ctx, log, newest)
	// A later follower may have read what the stores had at the point, and later erasures are restored too.
	followers := map[string]*api.FollowerRecord{}
	maps.Copy(followers, s.Config.Followers)
	maps.Copy(followers, later.Followers)
	if s.Config.Followers = followers; !later.Time.IsZero() {
		s.Config.Awaited, s.Config.FollowersUnknown = later.Awaited, later.FollowersUnknown
		s.OutdatedSchemas = differing(s.Config.Schemas, later.Schemas)
		s.OutdatedUsers = slices.DeleteFunc(differing(s.Config.Users, later.Users),
			func(name string) bool { return s.Config.Users[name] == nil })
	}
	return err
}

// differing returns the names of the records that differ, or that only one map has.
func differing[T any](a, b map[string]*T) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	isSame := func(name string) bool { return reflect.DeepEqual(a[name], b[name]) }
	return slices.DeleteFunc(slices.Compact(names), isSame)
}

// readConfig makes do with the earlier objects if a catalogue is damaged.
func (s *Source) readConfig(ctx context.Context, log *archive.Log, state *archive.State) (c archive.Config, _ error) {
	sound := true
	for _, name := range state.Configs {
		err := log.ReadConfig(ctx, name, &c)
		if bad, ok := errors.AsType[*archive.Damage](err); ok {
			if d := damaged(&s.Damage, bad); len(d.Stores) == 0 {
				d.Stores = append(d.Stores, api.ConfigStore)
			}
			if sound, err = false, nil; name == state.From.Name {
				c, err = s.readConfigBefore(ctx, log, state.From)
			}
		}
		if err != nil {
			return c, err
		}
	}
	if sound && !c.Time.IsZero() {
		c.Time = latest(c.Time, state.Configured)
	}
	return c, nil
}

func (s *Source) readConfigBefore(ctx context.Context, log *archive.Log, e archive.Entry) (archive.Config, error) {
	earlier, err := log.StateAfter(ctx, log.UpTo(e.Time.Add(-time.Millisecond)))
	if errors.Is(err, archive.ErrNoCatalogue) {
		return archive.Config{}, nil
	} else if err != nil {
		return archive.Config{}, err
	}
	return s.readConfig(ctx, log, earlier)
}
