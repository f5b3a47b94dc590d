package natsbus

import (
	"testing"

	"github.com/quorate/quorate/api"
)

func TestTheAuditDoesNotNameWhatIsErased(t *testing.T) {
	const hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
	for verb, want := range map[string]string{"erase": hash, "erased": hash, "truncate": "abc"} {
		if got := auditedName(api.Subject{Verb: verb, Name: "abc"}); got != want {
			t.Errorf("%s: got %s, want %s", verb, got, want)
		}
	}
}
