package backups

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

func TestContinuePassesOverWhatHasNotChanged(t *testing.T) {
	s, ctx := newSite(t, "a", "b", "empty"), t.Context()
	s.add("a", 1, 1)
	s.add("b", 1, 1)
	first := must(s.all(ctx, Run{}))
	// overwrite damages the newest full backup, and shifts its time explicitly, since file times may be
	// coarse.
	overwrite := func(store string, when time.Duration) {
		path := must(fullsIn(filepath.Join(s.dir, store)))[0]
		raw, was := must(os.ReadFile(path)), must(os.Stat(path)).ModTime()
		raw[bytes.IndexByte(raw, '\n')+30] ^= 1
		check(errors.Join(os.WriteFile(path, raw, 0o600), os.Chtimes(path, was, was.Add(when))))
	}
	s.Warn = func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); strings.Contains(text, "make a full backup") {
			t.Errorf("the warning asks for what the run does: %s", text)
		}
	}
	for _, step := range []struct {
		what              string
		do                func()
		every             time.Duration
		written, reported string
	}{
		{"nothing", func() {}, 0, "", ""},
		{"an event", func() { s.add("b", 1, 1) }, 0, "b 1", "b"},
		{"a snapshot", func() {
			must(s.Client.Store("a").PutSnapshot(ctx, "x", api.SnapshotPutRequest{Data: []byte("1")}))
		}, 0, "a 1", "a"},
		{"options", func() {
			must(s.Client.CreateStore(ctx, "a", api.ConfigPutRequest{Options: &api.StoreOptions{Description: "paid"}}))
		}, 0, "a 2", "a"},
		{"a damaged index", func() { check(os.WriteFile(filepath.Join(s.dir, indexFile), []byte("{"), 0o600)) },
			0, "", "a b empty"},
		{"another interval", func() {}, time.Hour, "", "a b empty"},
		{"the same interval", func() {}, time.Hour, "", ""},
		{"a lost full backup", func() { check(os.Remove(first[1].File)) }, 0, "b 0", "b"},
		{"an overwritten byte", func() { overwrite("b", time.Second) }, 0, "b 0", "b"},
		{"an overwritten byte and an event", func() { overwrite("b", time.Second); s.add("b", 1, 1) }, 0, "b 0", "b"},
		{"damage that leaves size and time", func() { overwrite("b", 0) }, 0, "", ""},
		{"the loss of the index", func() { check(os.Remove(filepath.Join(s.dir, indexFile))) }, 0, "b 0", "a b empty"},
		{"a new store of the name", func() {
			must(s.Client.DeleteStore(ctx, "empty", api.ConfigDeleteRequest{}))
			must(s.Client.CreateStore(ctx, "empty", api.ConfigPutRequest{}))
		}, 0, "empty 0", "empty"},
	} {
		step.do()
		run, written := Run{Continue: true}, []string{}
		s.reported = nil
		if step.every > 0 {
			run.Every = &step.every
		}
		for _, w := range must(s.all(ctx, run)) {
			written = append(written, w.Store, fmt.Sprint(w.Part))
		}
		if got := strings.Join(written, " "); got != step.written || strings.Join(s.reported, " ") != step.reported {
			t.Errorf("after %s: %q is written and %q reported, want %q and %q",
				step.what, got, s.reported, step.written, step.reported)
		}
	}
}
