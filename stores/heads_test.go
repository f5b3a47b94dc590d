package stores

import "testing"

func TestAReplicaThatIsBeingCopiedVouchesForNothing(t *testing.T) {
	m, s := openLone(t, Config{})
	appendTexts(t, s, "a", "1", "2", "3")
	if row := m.Heads.Find(s.Name()); row.Doubtful() || row.Position != 3 {
		t.Fatalf("the row of a whole replica is %+v", row)
	}
	s.silent.Store(true)
	s.touchHead()
	if row := m.Heads.Find(s.Name()); !row.Doubtful() || row.Position != 3 {
		t.Errorf("while it is copied the row is %+v, want the last figures, in doubt", row)
	}
	m.mu.Lock()
	m.enterLocked(s.slot, joining)
	m.mu.Unlock()
	intake{m}.join(t.Context(), s)
	if row := m.Heads.Find(s.Name()); row.Doubtful() || row.Position != 3 {
		t.Errorf("once it has arrived the row is %+v", row)
	}
}
