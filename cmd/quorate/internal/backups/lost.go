package backups

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/quorate/quorate/client"
)

// After a recovery or a machine snapshot, a folder has backups of two histories. A backup can belong
// to both: its full backup to the one that the store has kept, and its last parts to the lost one.

// lostAtPosition returns a file of the chain that is of another history than the newest full backup,
// or nil. A position refers to the newest history.
func (r *Reader) lostAtPosition(
	ctx context.Context, chain client.BackupChain, fulls []string, position uint64,
) (*client.BackupFile, error) {
	newer := fulls[:max(slices.Index(fulls, chain[0].Name), 0)]
	i := slices.IndexFunc(newer, func(path string) bool { return r.skipped(path) == nil })
	if i < 0 {
		return nil, nil
	}
	newest, err := r.read(ctx, newer[i])
	if err != nil {
		return nil, err
	}
	earlier, last := splitNewest(chain)
	if last[0] != newest[0] {
		if lost, err := firstLost(last, newest, position); lost != nil || err != nil {
			return lost, err
		}
	}
	return firstLost(earlier, last, position)
}

// lostAtTime decides between two histories if the time lies between the end of a lost backup and the
// next full backup. If the store had accepted an event of the new history by then, it returns the
// first lost file. Otherwise it returns the lost backup alone.
func lostAtTime(chain client.BackupChain, at time.Time) (client.BackupChain, *client.BackupFile, error) {
	earlier, later := splitNewest(chain)
	lost, err := firstLost(earlier, later, math.MaxUint64)
	if lost == nil || err != nil {
		return chain, nil, err
	}
	ended := earlier.Last().Moment.UnixMicro()
	for e, err := range later.Events() {
		if err != nil {
			return nil, nil, err
		}
		if e.Time > ended && e.Time <= at.UnixMicro() {
			return chain, lost, nil
		}
	}
	return earlier, nil, nil
}

// splitNewest returns the files before the last full backup, and that one with its parts.
func splitNewest(chain client.BackupChain) (earlier, last client.BackupChain) {
	last = chain.Newest()
	return chain[:len(chain)-len(last)], last
}

// firstLost returns the first file of the chain that the later backup does not continue, or nil. What
// was lost after the position does not count, unless it has cost the file events up to there.
func firstLost(chain, later client.BackupChain, position uint64) (_ *client.BackupFile, err error) {
	before := sort.Search(len(chain), func(i int) bool { return chain[i].Summary.Position >= position })
	isLost := func(i int) bool {
		at := min(position, chain[i].Summary.Position)
		if at > later.Last().Summary.Position {
			return true
		}
		has, ofChain := chain.HistoryAt(at)
		want, ofLater := later.HistoryAt(at)
		if err = cmp.Or(err, ofChain, ofLater); has.Differs(want) {
			return true
		}
		if !undone(chain[:i+1], later) {
			return false
		}
		return i < before || before > 0 && undone(chain[:before], later) || lacksEvents(chain[:i+1], later, at)
	}
	if len(chain) == 0 || !isLost(len(chain)-1) {
		return nil, err
	}
	first := sort.Search(len(chain)-1, isLost)
	return chain[first], err
}

// lacksEvents reports whether the chain has only a stub of an event up to the position that the later
// backup has whole. A restore reports files that cannot be read.
func lacksEvents(chain, later client.BackupChain, position uint64) bool {
	next, stop := iter.Pull2(later.Events())
	defer stop()
	for e, err := range chain.Events() {
		other, ofLater, more := next()
		if err != nil || ofLater != nil || !more || e.Position > position {
			break
		}
		if e.Scavenged() && !other.Scavenged() {
			return true
		}
	}
	return false
}
