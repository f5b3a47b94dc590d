package wal_test

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// The end of the log advances with each start and each write, and never goes back. Other nodes rely on this
// to detect a disk that has gone back in time.
func TestWhereTheLogIsOnlyGrows(t *testing.T) {
	cfg := config(t.TempDir())
	cfg.SegmentSize, cfg.Resting = 8<<10, 2
	var before wal.Stats
	index := uint64(0)
	for start := range 5 {
		l, err := wal.OpenSegments(cfg)
		if err != nil {
			t.Fatal(err)
		}
		at := l.Stats()
		if at.Segment <= before.Segment || at.Next < before.Next {
			t.Fatalf("start %d begins at segment %d, batch %d; the log was at %d, %d",
				start, at.Segment, at.Next, before.Segment, before.Next)
		}
		s, err := l.Open(wal.GroupID{Store: 1, Incarnation: 1})
		if err != nil {
			t.Fatal(err)
		}
		for range start * 7 { // the first start writes nothing
			index++
			if err := s.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, 1000)}); err != nil {
				t.Fatal(err)
			}
			if now := l.Stats(); now.Next != at.Next+1 || now.Segment < at.Segment {
				t.Fatalf("a write goes from segment %d, batch %d to %d, %d", at.Segment, at.Next, now.Segment, now.Next)
			}
			at = l.Stats()
		}
		before = l.Stats()
		if start%2 == 0 {
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
