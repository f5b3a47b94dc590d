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
