package stores

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// openWithConfig is openLone with a config store.
func openWithConfig(t *testing.T, cfg Config) (*Manager, *Store) {
	m, s := openLone(t, cfg)
	if _, err := m.Open(replica.Spec{Name: api.ConfigStore, Incarnation: 1, Members: s.Spec().Members}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close(); m.CloseConfig() })
	return m, s
}

func saysOfErased(t *testing.T, m *Manager, store string, position uint64) api.ErasureNode {
	nodes, _ := m.StoreErased(t.Context(), api.StoreErasure{Store: store, Position: position},
		[]api.NodeInfo{{ServerID: m.cfg.Node.ServerID(), Up: true}})
	return nodes[0]
}

// On a disk that is too full to scrub the log, erasing a store still frees the store's space.
func TestErasingStoresMakesRoom(t *testing.T) {
	t.Parallel()
	const reserve = 1 << 20
	d := newDisk(10<<20, 20<<20)
	m, s := openWithConfig(t, Config{Space: d.measure, Reserve: reserve})
	other, err := m.Open(replica.Spec{Name: "other", ID: 2, Incarnation: 1, Members: s.Spec().Members})
	if err != nil {
		t.Fatal(err)
	}
	appendTexts(t, s, "SECRET", "SECRET")
	m.Reconcile(nil)
	d.fill(m, reserve/4)
	for i, store := range []*Store{other, s} {
		position := uint64(7 + i)
		m.Erase([]Erased{{Group: store.Spec().Group(), Name: store.Name(), Position: position}})
		if !storetest.ComesTrue(t, func() bool {
			left, _ := os.ReadDir(filepath.Join(m.cfg.Dir, "removed"))
			return len(left) == 1-i && strings.Contains(saysOfErased(t, m, store.Name(), position).Reason, "too full")
		}) {
			t.Fatalf("of %s it says %+v, and %v have it",
				store.Name(), saysOfErased(t, m, store.Name(), position), filesWith(m, "SECRET"))
		}
	}
	d.fill(m, 10<<20)
	if !storetest.ComesTrue(t, func() bool { return saysOfErased(t, m, s.Name(), 8).State == api.ErasureGone }) ||
		len(filesWith(m, "SECRET")) > 0 {
		t.Errorf("with room it says %+v, and %v have it", saysOfErased(t, m, s.Name(), 8), filesWith(m, "SECRET"))
	}
}

// Each time a node reports a store as "gone", it checks its folders and deletes what it finds of that store.
func TestAnErasedStoreLeavesNoFolder(t *testing.T) {
	t.Parallel()
	m, s := openWithConfig(t, Config{})
	spec := s.Spec()
	says := func() api.ErasureNode { return saysOfErased(t, m, spec.Name, 7) }
	gone := func() {
		t.Helper()
		if !storetest.ComesTrue(t, func() bool { return says().State == api.ErasureGone }) ||
			len(filesWith(m, "SECRET")) > 0 {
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
	put("stores/1-1/store.db", "SECRET") // as left by a crash before the folder was moved to removed/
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
