package server

import (
	"testing"
)

// TestAccountOf parses the server's description of a client. Text that the client supplied must never be
// mistaken for the account.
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
