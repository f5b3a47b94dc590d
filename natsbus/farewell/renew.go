package farewell

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
)

// Renew makes a user's client reconnect, so that it can receive the subjects that it has newly been
// granted. No reply is lost: as when a node stops, the client notices the end of its connection only after
// the node has received all that it sent, and the node holds the replies until their inboxes have a
// subscriber again.
//
// Nodes take turns with an account, because while one node subscribes to the account's inboxes, replies
// that another node sends there seem to have arrived.
//
// The waiting connections of an account are renewed together, and the next batch only when they are back.
// So a user's leaf server, whose clients are briefly not served, is not disconnected over and over when
// many stores are created.
func (f *Farewell) Renew(c *natsd.ConnInfo) {
	f.mu.Lock()
	defer f.mu.Unlock()
	waiting, runs := f.renewals[c.Account]
	f.renewals[c.Account] = append(waiting, c)
	if !runs {
		f.work.Go(func() { f.renewAll(c.Account) }) // ends when no connection waits, or the node stops
	}
}

func (f *Farewell) renewAll(account string) {
	for {
		f.mu.Lock()
		conns := f.renewals[account]
		if len(conns) == 0 || f.serving.Err() != nil {
			delete(f.renewals, account)
			f.mu.Unlock()
			return
		}
		f.renewals[account] = nil
		f.mu.Unlock()
		f.renew(account, conns)
	}
}

func (f *Farewell) renew(account string, conns []*natsd.ConnInfo) {
	var ending atomic.Pointer[[]*natsd.ConnInfo]
	held, release := context.WithCancel(f.ctx)
	defer release()
	u, err := f.awaitTurn(account)
	if err == nil {
		err = f.holdInboxes(u, func(m *nats.Msg) {
			if conns := ending.Load(); conns != nil && listens(*conns, m.Subject) {
				f.work.Go(func() { // ends after returnWait at the latest
					<-held.Done()
					f.sendLate(&replyPath{u, m.Subject}, m)
				})
			}
		})
	}
	if err != nil {
		f.log.Warn("answers to a user can be lost while it connects again", "account", account, "error", err)
	} else {
		defer u.Close()
	}
	conns = slices.DeleteFunc(f.server.ClientConns(natsd.ConnzOptions{Account: account, Subscriptions: true}), func(
		c *natsd.ConnInfo,
	) bool {
		return !slices.ContainsFunc(conns, func(x *natsd.ConnInfo) bool { return x.Cid == c.Cid })
	})
	ending.Store(&conns)
	f.awaitDelivered(f.serving)
	f.server.Disconnect(f.serving, conns)
	if f.serving.Err() != nil { // the node is disconnecting all its clients
		return
	}
	if err == nil {
		if _, late := f.recordReplyPaths(f.ctx, map[string]*userConn{account: u}); late != nil {
			defer late.Unsubscribe()
		}
	}
	release()
	watch.Pause(f.serving, returnWait)
}

// listens reports whether one of the connections was subscribed to the inbox. There is no way to know whether
// that connection still received a reply, so a reply sent at that moment may arrive twice rather than never.
func listens(conns []*natsd.ConnInfo, inbox string) bool {
	return slices.ContainsFunc(conns, func(c *natsd.ConnInfo) bool {
		return slices.ContainsFunc(c.Subs, func(to string) bool { return natsd.SubjectMatchesFilter(inbox, to) })
	})
}

const (
	turnSeen   = 100 * time.Millisecond // time for other nodes to see that this node has joined the account
	turnAtMost = 30 * time.Second       // how long to wait for other nodes to leave the account
)

// awaitTurn joins the account once no other node is in it. The inboxes must be held only after that, or the
// first node would mistake the second for the clients that it is waiting for.
func (f *Farewell) awaitTurn(account string) (u *userConn, err error) {
	for until := time.Now().Add(turnAtMost); ; watch.Pause(f.serving, rand.N(4*turnSeen)) {
		late := time.Now().After(until) || f.serving.Err() != nil
		if a, err := f.server.NATS.LookupAccount(account); err == nil && a.Interest(heldMark) > 0 && !late {
			continue
		}
		if u, err = f.join(account); err != nil || late {
			return u, err
		}
		watch.Pause(f.serving, turnSeen)
		if u.Interest(heldMark) == 1 {
			return u, nil
		}
		u.Close() // another node has joined the account at the same time
	}
}
