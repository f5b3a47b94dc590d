package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// An interrupted export explains how to resume, and leaves no empty file that would block the next try.
func TestExportCutOff(t *testing.T) {
	file := filepath.Join(t.TempDir(), "orders.ndjson")
	at := client.Checkpoint{Incarnation: 2, Position: 9}
	for _, row := range []struct {
		file   string
		events int
		says   string
		stays  bool
	}{
		{file, 7, "7 events were written; " +
			"resume with: quorate export orders --after 9 --incarnation 2 >> " + file, true},
		{file, 0, "", false},
		{"-", 7, "7 events were written; resume with --after 9 --incarnation 2", true},
		{"-", 0, "", true},
	} {
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		err := (&exportCmd{Store: "orders", File: row.file}).cutOff(api.ErrNoLeader, row.events, at)
		if !errors.Is(err, api.ErrNoLeader) || !strings.Contains(err.Error(), row.says) ||
			row.says == "" && err != error(api.ErrNoLeader) {
			t.Errorf("%s, %d events: %v", row.file, row.events, err)
		}
		if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) == row.stays {
			t.Errorf("%s, %d events: %v", row.file, row.events, err)
		}
	}
	err := (&exportCmd{Store: "orders", File: file}).cutOff(client.ErrStoreRecreated, 7, at)
	if !strings.Contains(err.Error(), "export it again") { // resuming would join two stores
		t.Errorf("after the store has gone back: %v", err)
	}
}
