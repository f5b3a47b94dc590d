package server

import (
	"cmp"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
)

// The server buffers what a client has not received yet, and limits that only for each connection, not in
// total.
const (
	farBehind = maxPending / 2 // backlog, in bytes, from which a user or connection gets no large replies
	// The same for a signed token whose store has little part in its signer's backlog.
	farBehindOthers = maxPending / 4 * 3
	// Total backlog of all clients, in bytes; above it, those furthest behind are disconnected.
	maxBacklog = 192 << 20
	checkEvery = 16 << 20 // bytes that the server sends between two checks
)

// backlog is what the last check has found.
type backlog struct {
	checking sync.Mutex // guards sent, and is held during a check
	sent     int64
	trouble  atomic.Pointer[trouble] // nil if all clients keep up
	tokens   recentReplies           // those to signed tokens
}

type trouble struct {
	full    bool             // the backlog is too large, and no client has more than one message of it
	users   map[receiver]int // the backlogs of users that are far behind
	inboxes []string         // inboxes of anonymous connections that are far behind
}

// receiver stands for the connections of a user, or for those that VisitFor has opened for it and a store.
type receiver struct{ user, store string }

func receiverOf(user string, c *natsd.ConnInfo) receiver {
	if store, apart := strings.CutPrefix(c.Name, visitorOf); apart && c.IP == "" {
		return receiver{user, store}
	}
	return receiver{user: user}
}

// Behind reports whether a large reply would only add to what clients have not received yet. A user's
// replies come on a subject that does not identify the connection, so all connections of the user count as
// one. The tokens of a signer are one user, but of many tenants, so the stores that cause a backlog are refused first.
func (s *Server) Behind(asker *Asker, store, reply string) bool {
	s.checkBacklog(false)
	t := s.backlog.trouble.Load()
	if t == nil {
		return false
	}
	limit := farBehind
	if asker.only != "" && !s.backlog.tokens.isBusy(store) {
		limit = farBehindOthers
	}
	return t.full || t.users[receiver{user: asker.Name}] >= limit || t.users[receiver{asker.Name, store}] > 0 ||
		slices.ContainsFunc(t.inboxes, func(inbox string) bool { return natsd.SubjectMatchesFilter(reply, inbox) })
}

// NoteReply records a large reply of the store, for Behind.
func (s *Server) NoteReply(asker *Asker, store string, bytes int) {
	if asker.only != "" {
		s.backlog.tokens.add(store, bytes)
	}
}

// checkBacklog examines the connections if the server has sent enough since the last check. With recheck,
// it also examines them whenever the last check found trouble.
func (s *Server) checkBacklog(recheck bool) {
	b := &s.backlog
	if !b.checking.TryLock() {
		return
	}
	defer b.checking.Unlock()
	sent := sentBytes(s.NATS)
	if sent-b.sent < checkEvery && !(recheck && b.trouble.Load() != nil) {
		return
	}
	b.sent = sent
	conns, total := s.ClientConns(natsd.ConnzOptions{}), 0
	for _, c := range conns {
		total += c.Pending
	}
	slices.SortFunc(conns, func(x, y *natsd.ConnInfo) int { return cmp.Compare(y.Pending, x.Pending) })
	t := &trouble{users: map[receiver]int{}}
	for _, c := range conns {
		switch user, _ := s.login.clientOf(c); {
		case total > maxBacklog && c.Pending > api.MaxPayload:
			total -= c.Pending
			expireWrite(s.NATS, c.Cid)
		case user != Anonymous:
			t.users[receiverOf(user, c)] += c.Pending
		case c.Pending >= farBehind:
			t.inboxes = append(t.inboxes, s.inboxesOf(c.Cid)...)
		}
	}
	maps.DeleteFunc(t.users, func(_ receiver, pending int) bool { return pending < farBehind })
	t.full = total > maxBacklog
	if !t.full && len(t.users)+len(t.inboxes) == 0 {
		t = nil
	}
	b.trouble.Store(t)
}

func (s *Server) inboxesOf(cid uint64) (inboxes []string) {
	for _, c := range connections(s.NATS, natsd.ConnzOptions{CID: cid, Subscriptions: true}) {
		inboxes = slices.DeleteFunc(c.Subs, func(subject string) bool {
			return !slices.ContainsFunc(s.Inboxes(), func(prefix string) bool {
				return strings.HasPrefix(subject, prefix)
			})
		})
	}
	return inboxes
}

// The two functions below read fields of nats-server, like setMaxPending. With a version whose
// fields differ they do nothing, and TestClientsThatDoNotRead fails.

// expireWrite has the server cut a connection as a slow consumer. DisconnectClientByID would keep
// what is pending until the write that is under way times out.
func expireWrite(srv *natsd.Server, cid uint64) {
	client := connection(srv, cid)
	if mu, conn := field[sync.RWMutex](client, "mu"), field[net.Conn](client, "nc"); mu != nil && conn != nil {
		mu.Lock()
		defer mu.Unlock()
		if *conn != nil {
			(*conn).SetWriteDeadline(time.Now())
		}
	}
}

// sentBytes returns how much the server has handed to its connections. Varz has the number too, but
// is too slow to call with each reply.
func sentBytes(srv *natsd.Server) int64 {
	if n := field[int64](reflect.ValueOf(srv).Elem(), "stats", "outBytes"); n != nil {
		return atomic.LoadInt64(n)
	}
	return 0
}
