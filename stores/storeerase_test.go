package stores

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// A node looks at its folders each time that it says "gone" of a store, and deletes what it finds.
func TestAnErasedStoreLeavesNoFolder(t *testing.T) {
	t.Parallel()
	m, s := openLone(t, Config{})
	if _, err := m.Open(replica.Spec{Name: api.ConfigStore, Incarnation: 1, Members: []string{m.cfg.Node.ServerID()}}); err != nil {
		t.Fatal(err)
	}
	spec := s.Spec()
	says := func() api.ErasureNode {
		nodes, _ := m.StoreErased(t.Context(), api.StoreErasure{Store: spec.Name, Position: 7}, []api.NodeInfo{{ServerID: m.cfg.Node.ServerID(), Up: true}})
		return nodes[0]
	}
	gone := func() {
		t.Helper()
		if !storetest.ComesTrue(t, func() bool { return says().State == api.ErasureGone }) || len(filesWith(m, "SECRET")) > 0 {
			t.Fatalf("it says %+v, and %v have it", says(), filesWith(m, "SECRET"))
		}
	}
	put := func(file, text string) {
		path := filepath.Join(m.cfg.Dir, file)
		if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	appendTexts(t, s, "SECRET", "SECRET")
	m.Reconcile(nil)
	if got := says(); got.State != api.ErasurePending {
		t.Errorf("of an erasure that it has not heard of it says %+v", got)
	}
	put("stores/1-1/store.db", "SECRET") // as a crash before the move leaves it
	put("copies/1-1/incoming-1.snap", "SECRET")
	put("removed/1-1-T/damaged.txt", replica.ErrDiffers.Error()+" in SECRET")
	put("removed/1-11-T/store.db", "STAYS")
	put("removed/11-1-T/store.db", "STAYS")
	m.Erase([]Erased{{Group: spec.Group(), Name: spec.Name, Position: 7}})
	gone()
	for _, file := range []string{"removed/1-1-T/store.db", "copies/1-1/store.db"} {
		put(file, "SECRET")
		gone()
	}
	if left := filesWith(m, "STAYS"); len(left) != 2 {
		t.Errorf("of other stores, %v are left", left)
	}
}
