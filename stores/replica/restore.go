package replica

import (
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// Restore carries out a step of a restore; see Begin for what it returns and when done is called.
// The result is an *api.RestoreResponse.
func (s *writer) Restore(r api.RestoreRequest, done Done) *api.Error {
	if err := api.CheckStoreName(r.Restore); err != nil {
		return api.ErrBadRequest.With("restore %q names no restore; "+
			"it needs 1 to %d of A-Z a-z 0-9 _ -, the same in all steps", r.Restore, api.MaxStoreName)
	}
	c := &fsm.RestoreChange{
		Restore: r.Restore, Page: r.Page, Events: r.Events, Keys: r.Keys,
		EventsDigest: r.EventsDigest, KeysDigest: r.KeysDigest,
	}
	switch r.Step {
	case api.RestoreBegin:
		c.Op = fsm.RestoreBegin
	case api.RestoreEvents:
		c.Op = fsm.RestoreEvents
	case api.RestoreKeys:
		c.Op = fsm.RestoreKeys
	case api.RestoreErased:
		if n := len(r.Erased); n == 0 || n > api.MaxErasures {
			return api.ErrBadRequest.With("erased has %d erasures; a step takes 1 to %d", n, api.MaxErasures)
		}
		var page api.BackupKeys
		for i, e := range r.Erased {
			if e.Hash == (api.Digest{}) {
				return api.ErrBadRequest.With("erased[%d] has no hash; send erasures as read.erased lists them", i)
			}
			k := e.Key()
			page.Add(k.Key, k.Value)
		}
		c.Op, c.Page = fsm.RestoreErased, page.Encode()
	case api.RestoreEnd:
		if len(r.Restart) > api.MaxFollowers {
			return api.ErrTooLarge.With("restart has %d names; give at most %d", len(r.Restart), api.MaxFollowers)
		}
		for _, name := range r.Restart {
			if err := api.CheckSubscriptionName(name); err != nil {
				return err
			}
		}
		c.Op, c.Restart = fsm.RestoreEnd, r.Restart
	default:
		return api.ErrBadRequest.With("step %q is not known; there are %s", r.Step, strings.Join([]string{
			api.RestoreBegin, api.RestoreEvents, api.RestoreKeys, api.RestoreErased, api.RestoreEnd,
		}, ", "))
	}
	if err := c.Check(); err != nil {
		return err
	}
	if c.Op != fsm.RestoreEnd {
		leadership := s.Leadership()
		if err := s.tooShort(0); err != nil {
			return s.Refuse(leadership, err, done)
		}
	}
	return s.Change(c, func(value any) any {
		v := value.(fsm.RestoreResult)
		if v.Done {
			s.cfg.OnRestored()
		}
		return &api.RestoreResponse{
			Type: api.TypeRestore, Store: s.Name(), Position: v.Position, Keys: v.Keys, Done: v.Done,
		}
	}, done)
}
