package server

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// This file updates a user's open connections when its rights change, or stores are created.
//
// A user's right to send a request is checked at each request. So a connection stays open as long as
// nothing is taken away, and the node only updates the subjects that the server lets it subscribe to. That
// is not enough for every connection; see listen.

// retainsRights reports whether the user still has all the rights and credentials that it had before.
func retainsRights(before, now *configsvc.User) bool {
	if before.Version == now.Version {
		return true
	}
	for _, proofs := range [][2][]string{
		{before.Keys, now.Keys},
		{before.Tokens, now.Tokens},
		{before.Certificates, now.Certificates},
	} {
		if !includes(proofs[1], proofs[0]) {
			return false
		}
	}
	if !retainsSigner(before.Signer, now.Signer) {
		return false
	}
	return now.IsAdmin() || !slices.ContainsFunc(before.Grants, func(old api.Grant) bool {
		return !slices.ContainsFunc(now.Grants, func(g api.Grant) bool {
			return g.Role == old.Role && includes(g.Stores, old.Stores)
		})
	})
}

func retainsSigner(before, now *api.Signer) bool {
	if before == nil || now == nil {
		return before == nil
	}
	return before.Issuer == now.Issuer && before.Audience == now.Audience &&
		!slices.ContainsFunc(before.Keys, func(old json.RawMessage) bool {
			return !slices.ContainsFunc(now.Keys, func(key json.RawMessage) bool { return bytes.Equal(key, old) })
		})
}

func includes(all, some []string) bool {
	return !slices.ContainsFunc(some, func(s string) bool { return !slices.Contains(all, s) })
}

// mayReceiveMore reports whether a user may receive more than before: its record has changed, or a new store
// matches its patterns. old and next are the matching stores before and after.
func mayReceiveMore(before, now *configsvc.User, old, next []string) bool {
	return before.Version != now.Version || slices.ContainsFunc(next, func(name string) bool {
		_, known := slices.BinarySearch(old, name)
		return !known
	})
}

// listen extends what an open connection may receive. These have to reconnect for that:
//
//   - a user's leaf server, which learned what it may subscribe to when it connected;
//   - a client that is denied a part of what a pattern allows: nats-server applies such a denial only from
//     the next subscription on;
//   - a client that was refused a subscription that is allowed by the change, since it does not retry.
func (l *login) listen(c *natsd.ConnInfo, before, now *natsd.Permissions) {
	if slices.Equal(before.Subscribe.Allow, now.Subscribe.Allow) &&
		slices.Equal(before.Subscribe.Deny, now.Subscribe.Deny) {
		return
	}
	client := l.server.GetClient(c.Cid)
	if again := client == nil || len(now.Subscribe.Deny) > 0; !again {
		client.RegisterUser(&natsd.User{Permissions: now})
		if !l.refusals.allowed(c.Cid, now.Subscribe.Allow) {
			return
		}
	}
	l.renew(c)
}

// refusals are the subscriptions that were refused, by connection.
type refusals struct {
	mu   sync.Mutex // guards what follows
	of   map[uint64][]string
	kept int // how many connections the last cleanup by retain kept
}

// Limits of refusals. Past these limits, a refused client must reconnect on its own.
const (
	mostRefused   = 10000 // connections
	mostRefusedOf = 100   // subjects of one connection
)

var refusedLine = regexp.MustCompile(`[cw]id:(\d+) .*Subscription Violation - Subject "([^"]+)"`)

// note records the refusal, if any, in a line of the server's log.
func (r *refusals) note(line string) {
	if !strings.Contains(line, "Subscription Violation") {
		return
	}
	match := refusedLine.FindStringSubmatch(line)
	if match == nil {
		return
	}
	id, err := strconv.ParseUint(match[1], 10, 64)
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of == nil {
		r.of = make(map[uint64][]string)
	}
	if subjects := r.of[id]; len(r.of) < mostRefused && len(subjects) < mostRefusedOf {
		r.of[id] = append(subjects, match[2])
	}
}

// allowed reports whether one of the patterns allows a subscription that was refused to the connection.
func (r *refusals) allowed(id uint64, patterns []string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.of[id], func(subject string) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			return natsd.SubjectMatchesFilter(subject, pattern)
		})
	})
}

// retain forgets closed connections, but only once the number of recorded connections has doubled since its
// last cleanup.
func (r *refusals) retain(isOpen func(id uint64) bool) {
	r.mu.Lock()
	var ids []uint64
	if len(r.of) >= min(2*r.kept, mostRefused) {
		ids = slices.Collect(maps.Keys(r.of))
	}
	r.mu.Unlock()
	if len(ids) == 0 {
		return
	}
	closed := slices.DeleteFunc(ids, isOpen) // without mu: the server may hold its locks while it logs
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range closed {
		delete(r.of, id)
	}
	r.kept = len(r.of)
}

// affected returns the connections that a change of users may affect. Usually they belong to one user among
// thousands.
func (l *login) affected(old, next *configsvc.Users) (conns []*natsd.ConnInfo) {
	names, known := next.Since(old)
	if !known || old.Required != next.Required {
		return connections(l.server, natsd.ConnzOptions{})
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		conns = append(conns, connections(l.server, natsd.ConnzOptions{Account: userAccount + name})...)
	}
	return conns
}

// setUsers installs the cluster's users. When it returns, no connection has rights that its user does not
// have any more.
func (l *login) setUsers(next *configsvc.Users) {
	old := l.users.Swap(next)
	if old == nil {
		old = &configsvc.Users{}
	}
	if old.Empty() && next.Empty() && old.Required == next.Required {
		return
	}
	l.refusals.retain(func(id uint64) bool { return l.server.GetClient(id) != nil || l.server.GetLeafNode(id) != nil })
	heard := make(map[*configsvc.User][]*natsd.Permissions) // before and after; nil if the user receives nothing new
	for _, c := range l.affected(old, next) {
		name, isUser := strings.CutPrefix(c.Account, userAccount)
		switch _, ours := l.ours.Load(c.Cid); {
		case ours:
		case c.Account == ClientAccount: // an anonymous client, whatever user name it sent
			if next.Required {
				l.server.DisconnectClientByID(c.Cid)
			}
		case isUser:
			before, now := old.Named(name), next.Named(name)
			if before == nil && now != nil { // it has logged in since the swap above
				continue
			}
			if now == nil || !retainsRights(before, now) {
				l.server.DisconnectClientByID(c.Cid) // a user that still exists reconnects at once
				continue
			}
			if c.IP == "" { // an in-process connection opened by Visit, which receives only replies
				continue
			}
			hears, done := heard[now]
			if !done { // computed once per user, since that is slow with many stores
				if had, has := old.Stores(before.Grants),
					next.Stores(now.Grants); mayReceiveMore(before, now, had, has) {
					hears = []*natsd.Permissions{l.permissions(before.Grants, had), l.permissions(now.Grants, has)}
				}
				heard[now] = hears
			}
			if hears != nil {
				l.listen(c, hears[0], hears[1])
			}
		}
	}
}

// guard admits only users until the configuration decides otherwise. It is for when another node reports
// that clients need a user, and this node's configuration does not have that yet.
func (l *login) guard() {
	users := l.users.Load()
	if users == nil {
		users = &configsvc.Users{}
	}
	if users.Decided || users.Required {
		return
	}
	guarded := *users
	guarded.Required = true
	l.setUsers(&guarded)
}

// SetUsers sets who may use the cluster. When it returns, no client of this node has rights any more that
// it should not have.
func (s *Server) SetUsers(u *configsvc.Users) {
	s.login.turn.Lock()
	defer s.login.turn.Unlock()
	s.login.setUsers(u)
}

// Guard admits only users until SetUsers decides otherwise. It does nothing if that is already decided.
func (s *Server) Guard() {
	s.login.turn.Lock()
	defer s.login.turn.Unlock()
	s.login.guard()
}

// LetIn releases the clients whose login is waiting until the cluster's users are known.
func (s *Server) LetIn() { s.login.letIn.Do(func() { close(s.login.known) }) }

// Users returns who may use the cluster, as last set, or nil before the first SetUsers.
func (s *Server) Users() *configsvc.Users { return s.login.users.Load() }

// KnowsUsers reports whether Users is recent enough to let clients in.
func (s *Server) KnowsUsers() bool {
	select {
	case <-s.login.known:
		return s.Users() != nil
	default:
		return false
	}
}

// OnRenew sets the function that makes a client reconnect to get more rights. Call it before SetUsers.
func (s *Server) OnRenew(renew func(*natsd.ConnInfo)) { s.login.renew = renew }
