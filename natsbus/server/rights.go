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

// What becomes of a user's open connections when its rights change, or stores come.
//
// What it may ask is judged at each request. So a connection stays as long as nothing is taken
// away, and only where it may listen is told to the server. That does not do for all: see listen.

// retainsRights reports whether the user may still do whatever it could, and proves who it is as it
// did.
func retainsRights(before, now *configsvc.User) bool {
	if before.Version == now.Version {
		return true
	}
	for _, proofs := range [][2][]string{{before.Keys, now.Keys}, {before.Tokens, now.Tokens}, {before.Certificates, now.Certificates}} {
		if !includes(proofs[1], proofs[0]) {
			return false
		}
	}
	if !retainsSigner(before.Signer, now.Signer) {
		return false
	}
	return now.IsAdmin() || !slices.ContainsFunc(before.Grants, func(old api.Grant) bool {
		return !slices.ContainsFunc(now.Grants, func(g api.Grant) bool { return g.Role == old.Role && includes(g.Stores, old.Stores) })
	})
}

func retainsSigner(before, now *api.Signer) bool {
	if before == nil || now == nil {
		return before == nil
	}
	return before.Issuer == now.Issuer && before.Audience == now.Audience && !slices.ContainsFunc(before.Keys, func(old json.RawMessage) bool {
		return !slices.ContainsFunc(now.Keys, func(key json.RawMessage) bool { return bytes.Equal(key, old) })
	})
}

func includes(all, some []string) bool {
	return !slices.ContainsFunc(some, func(s string) bool { return !slices.Contains(all, s) })
}

// mayHearMore reports whether a user may hear more than before: its record is another one, or a
// store has come that its patterns cover. old and next are those stores.
func mayHearMore(before, now *configsvc.User, old, next []string) bool {
	return before.Version != now.Version || slices.ContainsFunc(next, func(name string) bool {
		_, known := slices.BinarySearch(old, name)
		return !known
	})
}

// listen lets an open connection hear more than before. These have to connect again for it:
//
//   - a server of a user, which was told what it may subscribe to when it came;
//   - a client that may not hear a part of what a pattern allows: nats-server looks at such a part
//     from the next subscription on only;
//   - a client that was refused what is allowed now, and does not try again by itself.
func (l *login) listen(c *natsd.ConnInfo, before, now *natsd.Permissions) {
	if slices.Equal(before.Subscribe.Allow, now.Subscribe.Allow) && slices.Equal(before.Subscribe.Deny, now.Subscribe.Deny) {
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
	kept int // connections that retain has left
}

// Bounds of refusals: beyond them, who was refused connects again by itself.
const (
	mostRefused   = 10000 // connections
	mostRefusedOf = 100   // subjects of one
)

var refusedLine = regexp.MustCompile(`[cw]id:(\d+) .*Subscription Violation - Subject "([^"]+)"`)

// note remembers what a line of the server's log says.
func (r *refusals) note(line string) {
	if !strings.Contains(line, "Subscription Violation") {
		return
	}
	said := refusedLine.FindStringSubmatch(line)
	if said == nil {
		return
	}
	id, err := strconv.ParseUint(said[1], 10, 64)
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of == nil {
		r.of = make(map[uint64][]string)
	}
	if subjects := r.of[id]; len(r.of) < mostRefused && len(subjects) < mostRefusedOf {
		r.of[id] = append(subjects, said[2])
	}
}

// allowed reports whether something that was refused to the connection is allowed by one of the
// patterns.
func (r *refusals) allowed(id uint64, patterns []string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.of[id], func(subject string) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool { return natsd.SubjectMatchesFilter(subject, pattern) })
	})
}

// retain forgets the connections that are closed, once it has twice as many as it kept last time.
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

// affected returns the connections that a change of users may be about. Mostly those are one
// user's, among thousands.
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

// setUsers takes who may use the cluster. When it returns, no connection has rights that its user
// does not have any more.
func (l *login) setUsers(next *configsvc.Users) {
	old := l.users.Swap(next)
	if old == nil {
		old = &configsvc.Users{}
	}
	if old.Empty() && next.Empty() && old.Required == next.Required {
		return
	}
	l.refusals.retain(func(id uint64) bool { return l.server.GetClient(id) != nil || l.server.GetLeafNode(id) != nil })
	heard := make(map[*configsvc.User][]*natsd.Permissions) // before and now; nil: it hears no more
	for _, c := range l.affected(old, next) {
		name, isUser := strings.CutPrefix(c.Account, userAccount)
		switch _, ours := l.ours.Load(c.Cid); {
		case ours:
		case c.Account == ClientAccount: // whatever name it gives itself
			if next.Required {
				l.server.DisconnectClientByID(c.Cid)
			}
		case isUser:
			before, now := old.Named(name), next.Named(name)
			if before == nil && now != nil { // it has logged in since the swap above
				continue
			}
			if now == nil || !retainsRights(before, now) {
				l.server.DisconnectClientByID(c.Cid) // who is still a user comes back at once
				continue
			}
			if c.IP == "" { // a visitor, which hears only replies
				continue
			}
			hears, done := heard[now]
			if !done { // with many stores it takes a while, and a user may have many connections
				if had, has := old.Stores(before.Grants), next.Stores(now.Grants); mayHearMore(before, now, had, has) {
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

// guard lets only users in until the configuration says something else: another node of the cluster
// says that clients need a user, and this one has not heard of it yet.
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

// SetUsers says who may use the cluster. When it returns, no client of this node has rights any
// more that it should not have.
func (s *Server) SetUsers(u *configsvc.Users) {
	s.login.turn.Lock()
	defer s.login.turn.Unlock()
	s.login.setUsers(u)
}

// Guard lets only users in until SetUsers says something else, unless it has said so already.
func (s *Server) Guard() {
	s.login.turn.Lock()
	defer s.login.turn.Unlock()
	s.login.guard()
}

// LetIn ends the wait of clients that came before it was known who may use the cluster.
func (s *Server) LetIn() { s.login.letIn.Do(func() { close(s.login.known) }) }

// Users returns who may use the cluster, as last set; nil before the first SetUsers.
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

// OnRenew sets what makes a client connect again to get more rights. Call it before SetUsers.
func (s *Server) OnRenew(renew func(*natsd.ConnInfo)) { s.login.renew = renew }
