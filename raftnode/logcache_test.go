//go:build !race

package raftnode

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

// TestLogCache: a log returns the same results with and without the cache of its newest entries, and the
// cache stays within its bounds.
func TestLogCache(t *testing.T) {
	hits := 0
	rapid.Check(t, func(t *rapid.T) {
		store := raft.NewInmemStore()
		c := newLogCache(store)
		first, last := uint64(1), uint64(0) // bounds of the log, which is empty if last < first
		term := uint64(1)
		check := func() {
			if got, _ := c.FirstIndex(); last >= first && got != first {
				t.Fatalf("the log begins at %d, want %d", got, first)
			}
			sum, kept := 0, 0
			for i, e := range c.entries {
				if e == nil {
					continue
				}
				kept++
				sum += entryBytes(e)
				if e.Index < c.low || e.Index > c.high || int(e.Index%cachedEntries) != i {
					t.Fatalf("entry %d is in place %d of %d to %d", e.Index, i, c.low, c.high)
				}
			}
			if sum != c.bytes || kept > cachedEntries || sum > cachedBytes && kept > 1 || kept != int(c.high+1-c.low) {
				t.Fatalf("%d entries, from %d to %d, of %d bytes, %d counted", kept, c.low, c.high, sum, c.bytes)
			}
			hits += kept
			for i := max(first, 2) - 1; i <= last+1; i++ {
				var got, want raft.Log
				gotErr, wantErr := c.GetLog(i, &got), store.GetLog(i, &want)
				if !errors.Is(gotErr, wantErr) || got.Index != want.Index || got.Term != want.Term ||
					!bytes.Equal(got.Data, want.Data) {
					t.Fatalf("entry %d: %v of term %d, %v; want %v of term %d, %v",
						i, got.Index, got.Term, gotErr, want.Index, want.Term, wantErr)
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"open again": func(*rapid.T) {
				c = newLogCache(store)
				c.reading.Store(true)
			},
			"store": func(t *rapid.T) {
				var logs []*raft.Log
				for range rapid.IntRange(1, 2*cachedEntries).Draw(t, "entries") {
					last++
					size := rapid.SampledFrom([]int{0, 10, 1000, cachedBytes / 3, cachedBytes + 1}).Draw(t, "size")
					logs = append(logs, &raft.Log{Index: last, Term: term, Data: make([]byte, size)})
					if size > cachedBytes {
						break
					}
				}
				if err := c.StoreLogs(logs); err != nil {
					t.Fatal(err)
				}
				if c.high != last {
					t.Fatalf("the newest entry, %d, is not kept", last)
				}
			},
			"cut the end": func(t *rapid.T) { // as a follower does with another leader's entries
				if last < first {
					t.Skip()
				}
				from := rapid.Uint64Range(first, last).Draw(t, "from")
				if err := c.DeleteRange(from, last); err != nil {
					t.Fatal(err)
				}
				last = from - 1
				term++
			},
			"cut the beginning": func(t *rapid.T) { // as a snapshot does
				if last < first {
					t.Skip()
				}
				to := rapid.Uint64Range(first, last).Draw(t, "to")
				if err := c.DeleteRange(first, to); err != nil {
					t.Fatal(err)
				}
				first = to + 1
			},
			"a state from elsewhere": func(t *rapid.T) {
				if last >= first {
					if err := c.DeleteRange(first, last); err != nil {
						t.Fatal(err)
					}
				}
				last += rapid.Uint64Range(1, 100).Draw(t, "further")
				first = last + 1
			},
			"forget": func(t *rapid.T) {
				c.forget()
				c.forget()
				if c.bytes > restingBytes || c.low < c.high {
					t.Fatalf("%d bytes are kept, of entries %d to %d", c.bytes, c.low, c.high)
				}
			},
			"": func(*rapid.T) { check() },
		})
	})
	if hits == 0 {
		t.Error("nothing was ever kept")
	}
}

// Entries written since the last call of forget survive one call. The newest entry, if it is small, stays
// until another entry is written.
func TestWhatIsWrittenIsNotForgottenAtOnce(t *testing.T) {
	for _, row := range []struct{ newest, rests int }{{restingBytes, restingBytes}, {restingBytes + 1, 0}} {
		c := newLogCache(raft.NewInmemStore())
		if err := c.StoreLogs([]*raft.Log{
			{Index: 1, Data: []byte("x")},
			{Index: 2, Data: make([]byte, row.newest)},
		}); err != nil {
			t.Fatal(err)
		}
		for _, want := range []int{1 + row.newest, row.rests, row.rests} {
			c.forget()
			if c.bytes != want {
				t.Errorf("the newest entry has %d bytes: %d are kept, wanted %d", row.newest, c.bytes, want)
			}
		}
	}
}

// A received entry shares memory with its message. The cache copies the entry if it would otherwise keep the
// rest of the message alive.
func TestLogCacheKeepsNoMessages(t *testing.T) {
	for _, row := range []struct {
		name           string
		size           int // the size of each of the three entries that are sent
		leads, inPlace bool
	}{
		{"a follower keeps the last entry of three", cachedBytes * 3 / 5, false, false},
		{"a leader keeps the last entry of three", cachedBytes * 3 / 5, true, true},
		{"a follower keeps all", 100, false, true},
	} {
		message := make([]byte, 3*row.size)
		c := newLogCache(raft.NewInmemStore())
		c.leads = func() bool { return row.leads }
		var logs []*raft.Log
		for i := range 3 {
			part := message[i*row.size:]
			logs = append(logs, &raft.Log{
				Index: 7 + uint64(i), Data: part[:row.size-10], Extensions: part[row.size-10 : row.size],
			})
		}
		if err := c.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
		e := c.entries[9]
		if inPlace := &e.Data[0] == &message[2*row.size]; inPlace != row.inPlace ||
			inPlace != (&e.Extensions[0] == &message[3*row.size-10]) {
			t.Errorf("%s: in place %t", row.name, inPlace)
		}
	}
}
