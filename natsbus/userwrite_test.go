package natsbus

import (
	"slices"
	"testing"

	"github.com/nats-io/nkeys"
)

func TestAKeyThatWasReadFromAFile(t *testing.T) {
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	key, _ := pair.PublicKey()
	for _, typed := range [][]string{{key + "\n"}, {" " + key + "\r\n"}, {key + "\n", key}} {
		if got, err := publicKeys(typed); err != nil || !slices.Equal(got, []string{key}) {
			t.Errorf("%q: %q, %v", typed, got, err)
		}
	}
	for _, none := range [][]string{nil, {}} {
		if got, _ := publicKeys(none); (got == nil) != (none == nil) {
			t.Errorf("%#v has become %#v", none, got)
		}
	}
	if got, err := publicKeys([]string{key[1:]}); err == nil {
		t.Errorf("part of a key is taken as %q", got)
	}
}
