package configsvc

import (
	"context"
	"reflect"
	"time"

	"github.com/quorate/quorate/api"
)

// This file takes reports about a view's destination from a process that does not run the view, or has another user,
// or reaches the destination through another address.

func (x *Followers) where(matches func(*followerRecord) bool) (found []*followerRecord) {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	for _, r := range x.s.state.followers {
		if matches(r) {
			found = append(found, r)
		}
	}
	return found
}

// check answers api.FollowerReport.Checks. A server that has replaced another at its address counts as the same, but
// only for the view's user or an admin, since an address is easy to guess.
func (x *Followers) check(name string, by Reporter, r api.FollowerReport) (*api.FollowerResponse, *api.Error) {
	asked := &followerRecord{Name: name, FollowerSpec: r.FollowerSpec}
	res := &api.FollowerResponse{Type: api.TypeFollower}
	res.Name, res.Stores, res.Reach = asked.Name, asked.Stores, []string{}
	alike := x.where(func(f *followerRecord) bool { return f.withoutAddress().isLike(asked.withoutAddress()) })
	if len(alike) == 0 {
		alike = x.where(func(f *followerRecord) bool {
			return (by.Admin || f.User == by.User) && f.withoutServer().isLike(asked.withoutServer())
		})
	}
	for _, f := range alike {
		status, err := x.rewind(f, r)
		if err != nil {
			return nil, err
		}
		if res.Mark = max(res.Mark, status.Mark); f.isLike(asked) {
			res.Destination = asked.Destination
		}
	}
	return res, nil
}

// rewind returns the follower's status. If another process reports that their destination has gone back below the
// follower's mark, it records that first.
func (x *Followers) rewind(f *followerRecord, r api.FollowerReport) (followerStatus, *api.Error) {
	status, err := x.status(f)
	if err == nil && r.Rewound != nil && *r.Rewound && r.Mark < status.Mark {
		status.Rewound, status.Repaired = true, time.Now().UTC()
		err = x.put(f.id(), status)
	}
	return status, err
}

// markOfOthers passes a report to the follower's entries under other users. It returns the highest mark among those
// that are not rewound, since the destination must have reached that too.
func (x *Followers) markOfOthers(own *followerRecord, r api.FollowerReport) (mark uint64, _ *api.Error) {
	if own.Destination == "" {
		return 0, nil
	}
	for _, f := range x.where(func(f *followerRecord) bool { return f.User != own.User && f.isLike(own) }) {
		if status, err := x.rewind(f, r); err != nil {
			return 0, err
		} else if !status.Rewound {
			mark = max(mark, status.Mark)
		}
	}
	return mark, nil
}

// widen makes the view count in the stores that a rebuild may have read. An admin's rebuild also settles a
// restore, but not through another address, which could be a copy. widen returns true if the view runs only under
// another user or address.
func (x *Followers) widen(ctx context.Context, rebuild *followerRecord, by Reporter, ended bool) (bool, *api.Error) {
	alike := x.where(func(f *followerRecord) bool { return f.withoutAddress().isLike(rebuild.withoutAddress()) })
	elsewhere := len(alike) > 0
	for _, old := range alike {
		if old.id() == rebuild.id() {
			elsewhere = false
			continue
		}
		var err *api.Error
		if next := old.having(by.Reach); !reflect.DeepEqual(old, next) {
			err = x.write(ctx, eventFollowerChanged, next)
		}
		if err == nil && ended && by.Admin && old.isLike(rebuild) {
			err = x.settle(old)
		}
		if err != nil {
			return false, err
		}
	}
	return elsewhere, nil
}

// settle records that the destination has nothing from before a restore.
func (x *Followers) settle(r *followerRecord) *api.Error {
	status, err := x.status(r)
	if err != nil || !status.Rewound && status.Repaired.IsZero() {
		return err
	}
	status.Rewound, status.Repaired = false, time.Time{}
	return x.put(r.id(), status)
}
