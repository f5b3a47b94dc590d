package server

import (
	"testing"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
)

func TestTheStoreThatCausesASignersBacklogIsRefusedFirst(t *testing.T) {
	s := start(t, Config{Name: "n1"})
	s.backlog.checking.Lock() // no check replaces what the test sets
	defer s.backlog.checking.Unlock()
	user, token := &Asker{Name: "web"}, &Asker{Name: "web", only: api.Reader}
	send := func(store string, megabytes int) {
		for range megabytes {
			s.NoteReply(token, store, 1<<20)
		}
	}
	send("quiet", 100) // received long ago
	send("busy", 60)
	send("quiet", 4)
	for _, c := range []struct {
		pending int
		asker   *Asker
		store   string
		behind  bool
	}{
		{farBehind, token, "busy", true}, {farBehind, token, "quiet", false}, {farBehind, user, "quiet", true},
		{farBehindOthers, token, "quiet", true},
	} {
		s.backlog.trouble.Store(&trouble{users: map[receiver]int{{user: "web"}: c.pending}})
		if got := s.Behind(c.asker, c.store, "_INBOX.a"); got != c.behind {
			t.Errorf("%+v: behind is %t", c, got)
		}
	}
}

func TestTheBacklogOfAStoresOwnLinkHoldsUpNoOtherStore(t *testing.T) {
	s := start(t, Config{Name: "n1"})
	nc, err := s.VisitFor(nil, "busy")
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	cid, err := nc.GetClientID()
	if err != nil {
		t.Fatal(err)
	}
	link := connections(s.NATS, natsd.ConnzOptions{CID: cid})[0]
	s.backlog.checking.Lock() // no check replaces what the test sets
	defer s.backlog.checking.Unlock()
	s.backlog.trouble.Store(&trouble{users: map[receiver]int{receiverOf("web", link): maxPending}})
	token := &Asker{Name: "web", only: api.Reader}
	if busy, quiet := s.Behind(token, "busy", "_INBOX.a"), s.Behind(token, "quiet", "_INBOX.a"); !busy || quiet {
		t.Errorf("behind: the link's store %t, another %t", busy, quiet)
	}
	if link.IP = "127.0.0.1"; receiverOf("web", link).store != "" {
		t.Error("a client escapes its user's backlog by its name")
	}
}
