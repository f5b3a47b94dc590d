package signing

import (
	"testing"

	"github.com/nats-io/nkeys"
)

func TestKeysOfNATS(t *testing.T) {
	for _, row := range []struct {
		prefix        nkeys.PrefixByte
		alg           nkeys.Alg
		user, account bool
	}{
		{nkeys.PrefixByteUser, nkeys.AlgEd25519, true, false},
		{nkeys.PrefixByteAccount, nkeys.AlgEd25519, false, true},
		{nkeys.PrefixByteUser, nkeys.AlgMLDSA44, false, false},
		{nkeys.PrefixByteAccount, nkeys.AlgMLDSA44, false, false},
	} {
		pair, err := nkeys.CreatePairWithAlg(row.prefix, row.alg)
		if err != nil {
			t.Fatal(err)
		}
		key, err := pair.PublicKey()
		if err != nil || IsUserKey(key) != row.user || IsAccountKey(key) != row.account {
			t.Errorf("%v, %v: user %t, account %t, %v", row.prefix, row.alg, IsUserKey(key), IsAccountKey(key), err)
		}
	}
}

// Release 0.4.0 stores these spellings, and lets a client log in with them.
func TestSpellingsOfAKey(t *testing.T) {
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	key, _ := pair.PublicKey()
	sig, _ := pair.Sign([]byte("nonce"))
	for typed, want := range map[string]bool{
		key: true, key + "\n": true, key + "\r\n": true, key + "X": true, key[1:]: false, key + "XX": false, "": false,
	} {
		if IsUserKey(typed) != want || UserHasSigned(typed, []byte("nonce"), sig) != want {
			t.Errorf("%q: want %t", typed, want)
		}
		if UserHasSigned(typed, []byte("other"), sig) {
			t.Errorf("%q has signed another nonce", typed)
		}
	}
}
