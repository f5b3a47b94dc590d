package client_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/quorate/quorate/client"
)

// TestLastLineOfABackup: the last line certifies that the file is complete, so any flipped bit in it
// must be detected.
func TestLastLineOfABackup(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "last-line")
	if _, err := st.Append(ctx, "a", numbered(1, 3), client.Any); err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if _, err := st.Backup(ctx, &file, client.BackupOptions{}); err != nil {
		t.Fatal(err)
	}
	raw := file.Bytes()
	if _, err := client.OpenBackup(bytes.NewReader(raw), int64(len(raw))); err != nil {
		t.Fatal(err)
	}
	for i := bytes.LastIndex(raw, []byte("QUORATE-END ")); i < len(raw); i++ {
		for bit := range 8 {
			raw[i] ^= 1 << bit
			if _, err := client.OpenBackup(bytes.NewReader(raw),
				int64(len(raw))); !errors.Is(err, client.ErrNotBackup) {
				t.Errorf("with bit %d of byte %d flipped: %q, %v", bit, i, raw[len(raw)-86:], err)
			}
			raw[i] ^= 1 << bit
		}
	}
}
