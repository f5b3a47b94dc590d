package server

import (
	"testing"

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
		s.backlog.trouble.Store(&trouble{users: map[string]int{"web": c.pending}})
		if got := s.Behind(c.asker, c.store, "_INBOX.a"); got != c.behind {
			t.Errorf("%+v: behind is %t", c, got)
		}
	}
}
