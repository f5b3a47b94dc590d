package configsvc

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Followers records the followers of patterns, and their reports.
type Followers struct {
	s     *Service
	turn  sync.Mutex // held while a follower changes; guards term and heard
	term  uint64     // of the config store, at the last report
	heard time.Time  // when the first report of that term came

	mu                sync.Mutex // guards what follows
	list              FollowerList
	applied, position uint64 // those of the config store and the projection when list was read
}

// All returns the followers from this node's copy of the configuration.
func (x *Followers) All() (FollowerList, *api.Error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	s := x.s
	applied := s.store.Load().Applied()
	s.mu.Lock()
	position := s.state.position
	if applied == x.applied && position == x.position {
		s.mu.Unlock()
		return x.list, nil
	}
	records := maps.Clone(s.state.followers)
	s.mu.Unlock()
	var list FollowerList
	for _, r := range records {
		status, err := x.status(r)
		if err != nil {
			return nil, err
		}
		list = append(list, newFollower(r, status))
	}
	slices.SortFunc(list, compareFollowers)
	x.list, x.applied, x.position = list, applied, position
	return list, nil
}

func (x *Followers) status(r *followerRecord) (status followerStatus, _ *api.Error) {
	stream := followerStream + r.id()
	noted, err := x.s.store.Load().LocalSnapshots(stream)
	if err == nil && noted[stream] != nil {
		err = json.Unmarshal(noted[stream], &status)
	}
	if !status.Of.Equal(r.Created) {
		status = followerStatus{Of: r.Created, Seen: r.Created}
	}
	return status, api.AsError(err)
}

// Reporter is the user who sends a report.
type Reporter struct {
	User     string   `json:"user,omitempty"`
	Reach    []string `json:"reach"`    // see ReachOf
	Readable []string `json:"readable"` // see Readable; a rebuild's tables may have all of these stores
	Admin    bool     `json:"admin,omitempty"`
}

// Report registers the follower if it is new, and records its report. This node must lead the config store.
func (x *Followers) Report(
	ctx context.Context, name string, by Reporter, r api.FollowerReport,
) (*api.FollowerResponse, *api.Error) {
	x.turn.Lock()
	defer x.turn.Unlock()
	if err := x.s.Catchup(ctx, api.ReadOptions{}); err != nil {
		return nil, err
	}
	if term := x.s.store.Load().Leadership().Term; term != x.term {
		x.term, x.heard = term, time.Now()
	}
	if r.Checks {
		return x.check(name, by, r)
	}
	if r.Rebuilt {
		by.Reach = by.Readable
	}
	if done, err := x.reportAside(ctx, name, by, r); done || err != nil {
		return &api.FollowerResponse{Type: api.TypeFollower,
			Name: name, FollowerSpec: r.FollowerSpec, Reach: by.Reach}, err
	}
	began := time.Now()
	record, err := x.register(ctx, name, by, r)
	if err != nil {
		return nil, err
	}
	status, err := x.status(record)
	if err == nil && (!r.Rebuilt || r.Stuck > 0) { // a rebuild shows no running follower
		status, err = x.note(record, status, r)
	}
	if err == nil && r.Rebuilt && r.Ends {
		status.Lag, status.Rewound, status.Repaired = 0, false, time.Time{}
		status.Mark = max(status.Mark, r.Mark)
		err = x.put(record.id(), status)
	}
	if err != nil {
		return nil, err
	}
	inherited, err := x.markOfOthers(record, r)
	if err != nil {
		return nil, err
	}
	status.Mark = max(status.Mark, inherited)
	f := newFollower(record, status)
	res := &api.FollowerResponse{Type: api.TypeFollower, Follower: f.Follower, Allowed: by.Reach}
	res.New = !record.Created.Before(began)
	res.Others = time.Since(status.Others) < 2*api.FollowerReportEvery
	all, err := x.All()
	for _, other := range all {
		if f.IsTwin(other) && f.overlaps(other) && other.User == f.User {
			res.Twins++
		}
	}
	return res, err
}

// reportAside handles the reports that show no running follower. It returns true if none is to be registered.
func (x *Followers) reportAside(
	ctx context.Context, name string, by Reporter, r api.FollowerReport,
) (done bool, err *api.Error) {
	own := &followerRecord{Name: name, User: by.User, FollowerSpec: r.FollowerSpec}
	switch {
	case r.Ends && r.Filter != 0:
		return true, x.endFilter(own.id(), r.Filter)
	case r.Rebuilt:
		return x.widen(ctx, own, by, r.Ends)
	}
	return false, nil
}

func (x *Followers) endFilter(id string, filter uint32) *api.Error {
	x.s.mu.Lock()
	record := x.s.state.followers[id]
	x.s.mu.Unlock()
	if record == nil {
		return nil
	}
	status, err := x.status(record)
	ended := status.Filters.end(filter, time.Now())
	if err != nil || ended == status.Filters {
		return err
	}
	status.Filters = ended
	return x.put(id, status)
}

// register returns the follower's record, which it writes if it is new or has changed.
func (x *Followers) register(
	ctx context.Context, name string, by Reporter, r api.FollowerReport,
) (*followerRecord, *api.Error) {
	s := x.s
	next := &followerRecord{Name: name, User: by.User, FollowerSpec: r.FollowerSpec, Reach: by.Reach}
	var former *followerRecord
	own := 0
	s.mu.Lock()
	old, count := s.state.followers[next.id()], len(s.state.followers)
	next.Created, next.From = time.Now().UTC(), s.state.position
	next.Provisional = r.Rebuilt && (old == nil || old.Provisional)
	if r.Dropped {
		next.DroppedSince = next.Created
	}
	for _, other := range s.state.followers {
		if other.User == by.User {
			own++
		} else if x.isOrphanOf(other, next) {
			former = other
		}
	}
	s.mu.Unlock()
	switch {
	case former != nil:
		next.inherit(former)
		status, err := x.status(former)
		if old != nil { // it has run beside the former one, without some of its stores
			next.keepReachOf(old)
			own, failed := x.status(old)
			status.Mark, err = max(status.Mark, own.Mark), cmp.Or(err, failed)
			// Under its own user it has not compared the former one's mark.
			status.Rewound, next.From = status.Rewound || status.Mark > 0, min(old.From, former.From)
		}
		if err == nil && old == nil { // a status needs a record
			err, old = x.write(ctx, eventFollowerChanged, next), next
		}
		if err == nil {
			err = x.put(next.id(), status)
		}
		if err != nil {
			return nil, err
		}
	case old != nil:
		next.inherit(old)
	case count >= api.MaxFollowers, own >= api.MaxFollowersPerUser && !by.Admin,
		count >= api.MaxTenantFollowers && !slices.ContainsFunc(by.Reach, api.IsPattern):
		return nil, api.ErrTooLarge.With("the cluster has %d followers of patterns, %d of them of this user, "+
			"and no more are possible; retire some with quorate follower delete", count, own)
	case r.Resumes:
		next.From = 0
	}
	if !reflect.DeepEqual(old, next) {
		if err := x.write(ctx, eventFollowerChanged, next); err != nil {
			return nil, err
		}
	}
	if former != nil {
		return next, x.write(ctx, eventFollowerDeleted, former)
	}
	return next, nil
}

// isOrphanOf reports whether next continues old under another user, as after a change of credentials: old's
// user cannot connect any more or has only rebuilt it, and next may follow all the stores that old did.
func (x *Followers) isOrphanOf(old, next *followerRecord) bool {
	users := x.s.Users()
	gone := old.Provisional && !next.Provisional || old.User == "" && users.Required ||
		old.User != "" && old.User != api.AdminUser && users.Named(old.User) == nil
	covers := slices.Contains(next.Reach, "*") || slices.Contains(next.Reach, old.Stores) ||
		!slices.ContainsFunc(old.Reach, func(pattern string) bool { return !slices.Contains(next.Reach, pattern) })
	return gone && covers && old.isLike(next)
}

// inherit makes r owe all that old did.
func (r *followerRecord) inherit(old *followerRecord) {
	r.Created, r.Restarted, r.From = old.Created, old.Restarted, old.From
	if r.Dropped {
		r.DroppedSince = cmp.Or(old.DroppedSince, r.DroppedSince)
	}
	r.Erasures, r.Dropped = r.Erasures || old.Erasures, r.Dropped || old.Dropped
	r.Reach, r.Lost, r.Gained = union(old.Reach, r.Reach), old.Lost, old.Gained
	r.AckWaitMS = max(r.AckWaitMS, old.AckWaitMS)
}

// keepReachOf makes r count wherever other does.
func (r *followerRecord) keepReachOf(other *followerRecord) {
	lost := map[string]time.Time{}
	maps.Copy(lost, r.Lost)
	for _, pattern := range other.Reach {
		at, isLost := other.Lost[pattern]
		if was, wasLost := lost[pattern]; !isLost {
			delete(lost, pattern) // unless r's user has it, it counts as lost once the record is written
		} else if wasLost && at.After(was) || !slices.Contains(r.Reach, pattern) {
			lost[pattern] = at
		}
	}
	r.Reach, r.Lost = union(r.Reach, other.Reach), lost
}

// write appends the event, and returns once the projection has it.
func (x *Followers) write(ctx context.Context, typ string, r *followerRecord) *api.Error {
	data, err := json.Marshal(r)
	if err != nil {
		return api.AsError(err)
	}
	res, refused := x.s.store.Load().Append(&replica.Append{
		Stream: followerStream + r.id(), Expected: api.ExpectAny, Events: []api.NewEvent{{Type: typ, Data: data}},
	})
	if refused != nil {
		return refused
	}
	return x.s.waitFor(ctx, func() bool { return x.s.state.position >= res.Position })
}

// note records the report. It writes nothing if another process has just reported the same.
func (x *Followers) note(
	record *followerRecord, old followerStatus, r api.FollowerReport,
) (followerStatus, *api.Error) {
	next, now := old, time.Now().UTC()
	next.Stuck, next.Lag, next.Mark = r.Stuck, r.Lag, max(old.Mark, r.Mark)
	caughtUp := now.Add(-time.Duration(r.CaughtUpMS) * time.Millisecond)
	if r.View && r.CaughtUpMS > 0 && r.Stuck == 0 && caughtUp.After(old.Heir) {
		next.Heir = time.Time{}
	}
	if r.Rewound != nil {
		next.Rewound, next.Mark = *r.Rewound, r.Mark
	}
	switch {
	case next.Rewound && (r.Rewound != nil || next.Repaired.IsZero()), !next.Rewound &&
		record.gainedSince(next.Repaired):
		next.Rewound, next.Repaired = true, now
	case !next.Rewound && len(record.Lost) == 0:
		next.Repaired = time.Time{}
	}
	next.Description = cmp.Or(r.Description, old.Description)
	next.Process, next.Filters = r.Process, old.Filters.report(r.Filter, now, x.heard)
	if old.Process != 0 && old.Process != r.Process {
		next.Others = now
	}
	if r.Ends {
		next.Process = 0
	}
	if r.View && !r.Resumes && r.CaughtUpMS == 0 { // its destination is empty again
		next.CaughtUp = time.Time{}
	} else if r.CaughtUpMS > 0 && caughtUp.After(old.CaughtUp) {
		next.CaughtUp = caughtUp
	}
	if filters := next.Filters; r.Filter != 0 && r.Filter != filters.Recent[0] { // that version does not run
		next = old
		next.Filters = filters
	} else if next != old || now.Sub(old.Seen).Abs() >= api.FollowerReportEvery/2 {
		next.Seen = now
	}
	if next == old {
		return old, nil
	}
	return next, x.put(record.id(), next)
}

func (x *Followers) put(id string, status followerStatus) *api.Error {
	data, err := json.Marshal(status)
	if err != nil {
		return api.AsError(err)
	}
	_, refused := replica.Await(func(done replica.Done) *api.Error {
		return x.s.store.Load().PutSnapshot(followerStream+id, api.SnapshotPutRequest{Data: data}, done)
	})
	return refused
}

// bequeath marks the twins of a follower that is about to be retired. Acknowledgements go by name, so they would
// otherwise count as the twins' own. The view may also have moved to a new address or user. It then keeps counting in
// the stores that it cannot read any more.
func (x *Followers) bequeath(ctx context.Context, retired *Follower, all FollowerList) *api.Error {
	for _, f := range all {
		next := x.copyOf(f)
		hasMoved := f != retired && f.Name == retired.Name && f.Stores == retired.Stores && f.Destination != "" &&
			f.Destination == retired.Destination
		was, err := x.status(next)
		status := was
		if f.IsTwin(retired) && f.overlaps(retired) {
			// With a mark, its progress may be what the stores keep under the name.
			status.Heir, status.Rewound = time.Now().UTC(), status.Rewound || status.Mark > 0
			hasMoved = f.User == retired.User && len(retired.lost) > 0
		} else if hasMoved && (f.Mark < retired.Mark || retired.Rewound || !retired.repaired.IsZero()) {
			status.Rewound = true // the destination lacks what the retired follower has acknowledged
		}
		if err == nil && status != was {
			err = x.put(f.ID, status)
		}
		if err != nil {
			return err
		}
		if hasMoved {
			next.keepReachOf(&followerRecord{Reach: retired.Reach, Lost: retired.lost})
			if err := x.write(ctx, eventFollowerChanged, next); err != nil {
				return err
			}
		}
	}
	return nil
}

// Delete forgets a follower of the user, or of any user for an admin. This node must lead the config store.
func (x *Followers) Delete(
	ctx context.Context, name string, by Reporter, r api.FollowerDeleteRequest,
) (*api.FollowerResponse, *api.Error) {
	x.turn.Lock()
	defer x.turn.Unlock()
	if err := x.s.Catchup(ctx, api.ReadOptions{}); err != nil {
		return nil, err
	}
	all, err := x.All()
	found := slices.DeleteFunc(slices.Clone(all), func(f *Follower) bool {
		return f.Name != name || r.ID != "" && f.ID != r.ID || !by.Admin && f.User != by.User
	})
	switch {
	case err != nil:
		return nil, err
	case len(found) == 0:
		return nil, api.ErrConfigNotFound.With("there is no such follower %s that this user may delete; "+
			"quorate follower list shows them", name)
	case len(found) > 1:
		return nil, api.ErrBadRequest.With("%d followers have the name %s; give the id of one, "+
			"which quorate follower list shows", len(found), name)
	}
	f := found[0]
	res := &api.FollowerResponse{Type: api.TypeFollower, Follower: f.Follower}
	if r.Restart {
		next := x.copyOf(f)
		next.Restarted = time.Now().UTC()
		return res, x.write(ctx, eventFollowerChanged, next)
	}
	if err := x.bequeath(ctx, f, all); err != nil {
		return nil, err
	}
	err = x.write(ctx, eventFollowerDeleted, &followerRecord{Name: f.Name, User: f.User, FollowerSpec: f.FollowerSpec})
	return res, err
}

// copyOf returns a copy of the follower's record. The turn is held, so it exists.
func (x *Followers) copyOf(f *Follower) *followerRecord {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	return new(*x.s.state.followers[f.ID])
}
