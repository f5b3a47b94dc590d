package fsm

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
)

// A flush finds something to write, but the machine is closed before it writes. Close has written the data,
// so the flush does not fail.
func TestAFlushThatComesAfterClose(t *testing.T) {
	f := openNew(t)
	f.cfg.OnDirty = func() {}
	f.ApplyBatch([]*raft.Log{entry(1, cmd("s", -2, "a"))})
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	f.dirty = true // as it was when the flush checked
	if err := f.Flush(); err != nil {
		t.Errorf("got %v", err)
	}
	f.dirty = false
}

// Asking a machine for its info does not count as using it.
func TestInfoIsNoUse(t *testing.T) {
	for _, restore := range []int{0, RestoreBegin, RestoreEnd} {
		f := openNew(t)
		if restore >= RestoreBegin {
			if _, err := take(t, f, &RestoreChange{Op: RestoreBegin, Restore: "r"}); err != nil {
				t.Fatal(err)
			}
		}
		if restore == RestoreEnd {
			if _, err := take(t, f, &RestoreChange{Op: RestoreEnd, Restore: "r"}); err != nil {
				t.Fatal(err)
			}
		}
		if restore != RestoreBegin {
			mustApply(t, f, cmd("s", api.ExpectAny, "a", "b"))
		}
		if err := f.Flush(); err != nil {
			t.Fatal(err)
		}
		uses := f.Uses()
		open, err := f.Info()
		if err != nil || open.Restoring != (restore == RestoreBegin) || open.Bytes == 0 || open.DiskBytes == 0 {
			t.Errorf("%+v, %v", open, err)
		}
		if f.Uses() != uses {
			t.Errorf("uses %d, before %d", f.Uses(), uses)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		if info, err := f.Info(); !errors.Is(err, ErrClosed) {
			t.Errorf("after Close: %+v, %v", info, err)
		}
	}
}

// Close may leave a little unflushed data to the log, but no more. That data is applied again after the next open.
func TestCloseLeavesLittleToTheLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	open := func() *FSM {
		cfg := testConfig(path)
		cfg.OnDirty = func() {}
		f, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	applied := func(f *FSM) uint64 { index, _ := f.Applied(); return index }
	small := entry(1, cmd("s", -1, "a"))
	large := cmd("s", 0, "b")
	large.Events[0].JSON, large.Events[0].Data = false, make([]byte, 2*leftToLog)
	f := open()
	f.ApplyBatch([]*raft.Log{small})
	if err := f.CloseLogged(); err != nil {
		t.Fatal(err)
	}
	f = open()
	if got := applied(f); got != 0 {
		t.Errorf("after a little, entry %d is on disk, want that it is left to the log", got)
	}
	f.ApplyBatch([]*raft.Log{small, entry(2, large)})
	if err := f.CloseLogged(); err != nil {
		t.Fatal(err)
	}
	f = open()
	defer f.Close()
	if got := applied(f); got != 2 {
		t.Errorf("after much, entry %d is on disk, want 2", got)
	}
}
