package server

import (
	"testing"

	"github.com/quorate/quorate/api"
)

// TestAccountOf reads the server's description of a client, of which no part is the client's own words taken for the account.
func TestAccountOf(t *testing.T) {
	for info, want := range map[string]string{
		`{"acc":"USER_alice","rtt":12345}`:                    "USER_alice",
		`{"start":"2026-01-01T00:00:00Z","acc":"USER_alice"}`: "USER_alice",
		`{"name":"\"acc\":\"USER_bob\"","acc":"USER_alice"}`:  "USER_alice",
		`{"acc":"USER_\u0061lice"}`:                           "USER_alice",
		`{"host":"x"}`:                                        "",
		`{"acc":"USER_alice`:                                  "",
		``:                                                    "",
		`USER_alice`:                                          "",
	} {
		if got := accountOf(info); got != want {
			t.Errorf("%s: got %q, want %q", info, got, want)
		}
	}
}

// TestWhatIsSeenChangesNoList: all who ask are answered from one list.
func TestWhatIsSeenChangesNoList(t *testing.T) {
	all := []api.StoreRecord{{Store: "a"}, {Store: "b"}, {Store: "c"}}
	bob := &Asker{"bob", []api.Grant{{Role: api.Reader, Stores: []string{"b"}}}}
	if got := bob.Seen(all); len(got) != 1 || got[0].Store != "b" {
		t.Errorf("bob sees %v", got)
	}
	if got := NoUser.Seen(all); len(got) != 3 || got[0].Store != "a" || got[1].Store != "b" || got[2].Store != "c" {
		t.Errorf("after that, who may see everything sees %v", got)
	}
}
