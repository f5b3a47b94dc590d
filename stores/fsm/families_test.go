//go:build !race

package fsm

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// TestEveryPrefixHasAFamily: each character constant whose name begins with "key" has a row of its own.
func TestEveryPrefixHasAFamily(t *testing.T) {
	files, err := filepath.Glob("*.go")
	succeed(t, err)
	names := map[string]string{} // by prefix
	for _, path := range files {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		succeed(t, err)
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.ValueSpec)
			for i := 0; ok && i < len(spec.Values); i++ {
				name := spec.Names[i].Name
				char, ok := spec.Values[i].(*ast.BasicLit)
				if !ok || char.Kind != token.CHAR || !strings.HasPrefix(name, "key") {
					continue
				}
				prefix, err := strconv.Unquote(char.Value)
				succeed(t, err)
				if familyOf(prefix) == &noFamily {
					t.Errorf("%s: %s has no row in families", path, name)
				}
				if other := names[prefix]; other != "" {
					t.Errorf("%s and %s are both %s", name, other, char.Value)
				}
				names[prefix] = name
			}
		}
	}
	if len(names) != len(families) {
		t.Errorf("%d rows for the prefixes %v", len(families), names)
	}
}

// TestEveryFamilyIsRestored: a store that uses every feature has keys of all families and no others.
// A restore of its backup brings them back, except for request ids and how far subscriptions have followed erasures.
func TestEveryFamilyIsRestored(t *testing.T) {
	f := openNew(t)
	restoreInto(t, f, backUp(t, filledWithAll(t), "first", 500))
	carry(t, f, &SubscriptionProgress{
		Name: "mail", ID: 1, Time: testTime, Postponed: []Postponed{{Attempt{5, 1}, testTime}},
	}, eraseOf("s2"), &ErasedAck{Name: "mail", UpTo: 1})
	carry(t, f, Once("r1", &StreamChange{Op: StreamMetadata, Stream: "once", Expected: api.ExpectAny, MaxCount: 1}))
	want, used := keysOf(t, f), map[*family]bool{}
	for key := range want {
		used[familyOf(key)] = true
		if familyOf(key) == &noFamily {
			t.Errorf("the key %q has no family", key)
		}
	}
	for i := range families {
		if !used[&families[i]] {
			t.Errorf("the store has no key that begins with %q; use that feature in this test", families[i].prefix)
		}
	}

	restored := openNew(t)
	restoreInto(t, restored, backUp(t, f, "second", 500))
	got := keysOf(t, restored)
	delete(want, followedKey("mail"))
	maps.DeleteFunc(want, func(key, _ string) bool { return key[0] == keyOnce })
	want["z"] = got["z"] // this key records the restore itself, so it differs
	if !maps.Equal(got, want) {
		t.Errorf("the restored store has the keys\n%q, want\n%q", got, want)
	}
}

// TestRestoreRefusesKeysOfNoBackup: a key of no family, or of a family that backups omit, keeps a restore
// from finishing.
func TestRestoreRefusesKeysOfNoBackup(t *testing.T) {
	for _, key := range []string{"?newer", followedKey("mail"), "e"} {
		k := api.BackupKey{Key: []byte(key), Value: []byte{1}}
		var page api.BackupKeys
		page.Add(k.Key, k.Value)
		f := openNew(t)
		carry(t, f, &RestoreChange{Op: RestoreBegin, Restore: "r"},
			&RestoreChange{Op: RestoreKeys, Restore: "r", Page: page.Encode()})
		_, refused := take(t, f,
			&RestoreChange{Op: RestoreEnd, Restore: "r", Keys: 1, KeysDigest: new(api.Digester).Key(api.Digest{}, &k)})
		if refused == nil || refused.Description != unreadable(k.Key).Description {
			t.Errorf("%q: %v", key, refused)
		}
	}
}

// restoreInto takes the steps of a restore as a leader does.
func restoreInto(t *testing.T, f *FSM, b backedUp) {
	t.Helper()
	carry(t, f, &RestoreChange{Op: RestoreBegin, Restore: b.end.Restore})
	for _, c := range append(b.events, b.keys...) {
		if refused := c.Check(); refused != nil {
			t.Fatal(refused)
		}
		carry(t, f, c)
	}
	carry(t, f, &b.end)
}

func keysOf(t *testing.T, f *FSM) map[string]string {
	t.Helper()
	keys := map[string]string{}
	succeed(t, f.read(func(v *readTx) error {
		return v.scan("", "", func(key string, sealed []byte) (bool, error) {
			keys[key] = string(sealed)
			return true, nil
		})
	}))
	return keys
}
