package stores

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

func filesWith(m *Manager, text string) (paths []string) {
	filepath.WalkDir(m.cfg.Dir, func(path string, _ fs.DirEntry, _ error) error {
		if b, _ := os.ReadFile(path); bytes.Contains(b, []byte(text)) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

func TestAPassScrubsWhatIsGoneWithoutAppends(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	m, s := openLone(t, Config{Now: func() time.Time { return time.Unix(1_800_000_000+ahead.Load(), 0) }})
	m.Reconcile([]replica.Spec{s.Spec()})
	appendTexts(t, s, "deleted", "GONE-1")
	appendTexts(t, s, "truncated", "GONE-2", "stays")
	appendTexts(t, s, "counted", "GONE-3", "stays", "stays")
	appendTexts(t, s, "aged", "GONE-4")
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.DeleteStream("deleted", api.DeleteStreamRequest{}, done)
	})
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.TruncateStream("truncated", api.TruncateStreamRequest{Before: 1}, done)
	})
	setMetadata(t, s, "counted", api.StreamMetadataRequest{MaxCount: 2})
	setMetadata(t, s, "aged", api.StreamMetadataRequest{MaxAge: 60})
	ahead.Store(61)
	s.Maintain(nil)
	if err := s.Machine.Flush(); err != nil || len(filesWith(m, "GONE-")) != 2 {
		t.Fatalf("it is in %v, wanted the log and the state file; %v", filesWith(m, "GONE-"), err)
	}
	m.scrubber.Pass()
	if !storetest.ComesTrue(t, func() bool { return s.Machine.Scrubbed().Entry > 0 }) ||
		len(filesWith(m, "GONE-")) > 0 {
		t.Errorf("it is left in %v", filesWith(m, "GONE-"))
	}
	if page, err := s.ReadAll(t.Context(), api.ReadAllRequest{}); err != nil || len(page.Events) != 3 {
		t.Errorf("what stays: %+v, %v", page, err)
	}
}

func TestANodeSaysGoneOnlyWhileItIs(t *testing.T) {
	t.Parallel()
	m, s := openLone(t, Config{})
	says := func() api.ErasureNode {
		res, err := m.Erased(t.Context(), s, api.ErasedRequest{},
			[]api.NodeInfo{{ServerID: m.cfg.Node.ServerID(), Up: true}}, []replica.Spec{{ID: 9, Incarnation: 9}})
		if err != nil {
			t.Fatal(err)
		}
		return res.Nodes[0]
	}
	gone := func() {
		t.Helper()
		if !storetest.ComesTrue(t, func() bool { return says().State == api.ErasureGone }) ||
			len(filesWith(m, "SECRET")) > 0 {
			t.Fatalf("it says %+v, and %v have it", says(), filesWith(m, "SECRET"))
		}
	}
	appendTexts(t, s, "SECRET", "SECRET")
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.EraseStream("SECRET", api.EraseRequest{}, done)
	})
	gone()
	late := fsm.Append{
		Time: s.Stamp(), Stream: "SECRET", Expected: api.ExpectAny, Events: []fsm.EventRecord{{ID: "late", Type: "T"}},
	}
	// Simulates an append that passed the leader's check before the erasure.
	entry, err := s.Group.Propose(fsm.Encode(late))
	if err == nil {
		_, err = entry.Wait()
	}
	if err != nil {
		t.Fatal(err)
	}
	gone()
	other := scrub.Question{Store: scrubbed(s.Spec()), Erasures: 1, Hash: api.StreamHash("another")}
	if got := m.scrubber.Ask(t.Context(),
		[]api.NodeInfo{{ServerID: m.cfg.Node.ServerID()}}, other); got[0].State != api.ErasurePending {
		t.Errorf("of an erasure that it has not had it says %+v", got)
	}
	for file, want := range map[string]string{
		"stores/1-1/incoming-1.snap": api.ErasurePending,
		"copies/1-1/incoming-1.snap": api.ErasurePending,
		"stores/9-9/store.db":        api.ErasurePending,
		"removed/9-9-T/store.db":     api.ErasureKept,
		"removed/1-1-T/damaged.txt":  api.ErasureKept,
	} {
		path := filepath.Join(m.cfg.Dir, file)
		os.MkdirAll(filepath.Dir(path), 0o750)
		os.WriteFile(path, []byte(replica.ErrDiffers.Error()), 0o600)
		if got := says(); got.State != want ||
			want == api.ErasureKept && !strings.Contains(got.Reason, filepath.Dir(file)) {
			t.Errorf("with %s it says %+v, want %s", file, got, want)
		}
		if err := os.Remove(path); err != nil {
			t.Error(err)
		}
	}
	gone()
}
