package natsbus

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores"
)

// reads replies to reads: of stores, of the configuration, of the cluster.
type reads struct {
	*node
	leaderships *Leaderships
	submissions *submissions
	heads       *headsService
}

func (rs *reads) onForwarded(m *nats.Msg) {
	if r := rs.requests.admit(m, nil); r != nil {
		r.spawn(func() { rs.read(r) })
	}
}

// onRead serves every read subject. Any node can do that.
func (rs *reads) onRead(m *nats.Msg, counted *tally) {
	r := rs.requests.admit(m, counted)
	if r == nil {
		return
	}
	rs.farewell.Asked()
	r.spawn(func() { rs.read(r) })
}

func (rs *reads) read(r *request) {
	if r.verb.read == nil {
		r.fail(api.UnknownVerb(r.subject))
	} else if err := r.checkName(); err != nil {
		r.fail(err)
	} else {
		r.verb.read(rs, r)
	}
}

// readInfo answers read.info. It adds the answering node's name and, if the store sleeps, the node at which
// it will wake.
func (rs *reads) readInfo(r *request) {
	plainRead(func(s *stores.Store, ctx context.Context, q api.InfoRequest) (*api.StoreInfoResponse, *api.Error) {
		v, err := s.Info(ctx, q)
		if err == nil {
			v.Node = rs.name
			if v.Asleep {
				v.Leader = rs.home(s.Name())
				v.Asleep = v.Leader != ""
			}
		}
		return v, err
	}, nil).read(rs, r)
}

// plainRead answers a verb that takes no name. waitMS is how long the request asks to wait; it is
// nil for a verb that cannot wait.
func plainRead[Q, V any](read func(*stores.Store, context.Context, Q) (V, *api.Error), waitMS func(*Q) *int) verb {
	return namedRead(func(s *stores.Store, ctx context.Context, _ string, q Q) (V, *api.Error) {
		return read(s, ctx, q)
	}, waitMS)
}

// namedRead answers a verb that is followed by a name.
func namedRead[Q, V any](
	read func(*stores.Store, context.Context, string, Q) (V, *api.Error), waitMS func(*Q) *int,
) verb {
	return verb{read: func(rs *reads, r *request) {
		var q Q
		if !r.decode(&q) {
			return
		}
		asked := new(int)
		if waitMS != nil {
			asked = waitMS(&q)
		}
		r.waits = *asked > 0
		limit := readLimit(*asked)
		ctx, cancel := context.WithTimeout(r.waiter.ctx, limit)
		defer cancel()
		all, _ := any(&q).(*api.ReadAllRequest)
		if all != nil && all.Streams != nil {
			if err := rs.checkReleases("reading several streams of a store"); err != nil {
				r.fail(err)
				return
			}
			r.narrows = all
		}
		if all != nil { // a sleeping store may answer this without being opened
			if err := rs.admitRead(ctx, r.subject.Store); err != nil {
				r.fail(err)
				return
			}
		}
		rs.backend.Load().Stores.Read(ctx, r.waiter.polls, stores.Read{
			Store: r.subject.Store, WaitMS: asked, Passive: r.verb.has(passive), All: all,
			Open: func() *stores.Store { return rs.openRead(ctx, r, limit) },
			Try: func(s *stores.Store) *api.Error {
				if rs.forwardToLeader(r, s) {
					return nil
				}
				v, err := read(s, r.withTurn(ctx, &q), r.subject.Name, q)
				if err != nil { // release the memory: the read will wait again, or wait for another node
					r.turn.Yield()
					return err
				}
				r.reply(v, nil)
				return nil
			},
			Reply: func(res *api.ReadResponse) { r.reply(res, nil) },
			Fail:  func(s *stores.Store, err *api.Error) { rs.failRead(ctx, r, s, err, limit) },
		})
	}}
}

// failRead forwards the read to another node if this replica is the cause of the error, and otherwise refuses
// it.
func (rs *reads) failRead(ctx context.Context, r *request, s *stores.Store, err *api.Error, limit time.Duration) {
	switch {
	case errors.Is(err, api.ErrStoreNotFound) && s.IsClosing():
		err = rs.whileClosing(ctx, r.subject.Store, err)
	case errors.Is(err, api.ErrShuttingDown) && rs.forwardRead(r, limit): // the replica is being moved to another node
		return
	case errors.Is(err, api.ErrReplicaDamaged) && !r.forwarded:
		// The other members are asked only once. If the request itself causes the error, it fails on each of them.
		if rs.forwardToMembers(r, askRead, limit) {
			return
		}
	}
	r.fail(err)
}

// whileClosing returns the error for a read whose store was dropped while the read waited. A node that
// comes back opens the stores that it knows, and may learn only then that a name was dropped and created
// again. In that case the store exists.
func (rs *reads) whileClosing(ctx context.Context, store string, gone *api.Error) *api.Error {
	known, err := rs.knows(ctx, store)
	switch {
	case err != nil:
		return err
	case known:
		return api.ErrNotReady.With("store %s was dropped and created again, "+
			"and node %s is about to open the new one; retry shortly", store, rs.name)
	}
	return gone
}

// openRead finds the request's store. If it returns nil, it has already replied to the request.
func (rs *reads) openRead(ctx context.Context, r *request, limit time.Duration) *stores.Store {
	if rs.forwardFromFullDisk(r, limit) {
		return nil
	}
	s, err := rs.store(ctx, r.subject.Store)
	if errors.Is(err, api.ErrReplicaDamaged) && !r.forwarded {
		answered := false
		rs.askForAMoment(func() bool {
			answered = rs.forwardToMembers(r, askRead, limit)
			if !answered { // the store may have moved here meanwhile
				s, _ = rs.backend.Load().Stores.Wait(ctx, r.subject.Store, 0)
			}
			return answered || s != nil
		})
		if answered {
			return nil
		}
	}
	if s == nil {
		r.fail(err)
	}
	return s
}

// readLimit is how long a read may take, with the time that it asks to wait.
func readLimit(waitMS int) time.Duration {
	return readTimeout + time.Duration(min(max(waitMS, 0), api.MaxWait))*time.Millisecond
}
