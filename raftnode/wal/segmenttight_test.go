package wal

import (
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// On a disk with little room, segments with needed entries are not checkpointed, because the bbolt file would
// grow by more than they take. Segments that are not needed are removed.
func TestSegmentsThatAreNeededRestWhenRoomIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tight atomic.Bool
		tight.Store(true)
		l, err := OpenSegments(Config{
			Path:        filepath.Join(t.TempDir(), "raft.db"),
			NodeID:      "n",
			SegmentSize: segmentHead + 8<<10,
			Resting:     6,
			Tight:       tight.Load,
			OnFatal:     func(err error) { t.Error(err) },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		s, err := l.Open(GroupID{1, 1})
		if err != nil {
			t.Fatal(err)
		}
		index := uint64(1)
		for ; l.current.number <= 6; index++ {
			if err := s.StoreLog(fatEntry(index)); err != nil {
				t.Fatal(err)
			}
		}
		calm := func() int {
			for range 3 {
				l.fullMu.Lock()
				l.drained.Wait()
				l.fullMu.Unlock()
				synctest.Wait()
			}
			l.fullMu.Lock()
			defer l.fullMu.Unlock()
			return len(l.full)
		}
		if left := calm(); left != 6 {
			t.Errorf("%d segments are left of 6 that are needed", left)
		}
		if err := s.DeleteRange(1, index-2); err != nil {
			t.Fatal(err)
		}
		l.checkpointedTo(1)
	})
}
