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

// After a recovery or a rollback to a machine snapshot, a folder holds backups of two histories. One backup
// can belong to both: its full backup to the history that the store has kept, and its last parts to the lost
// history.

// lostAtPosition returns a file of the chain whose history differs from that of the newest full backup, or
// nil. A position always refers to the newest history.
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

// lostAtTime chooses between two histories if the time lies between the end of a lost backup and the next
// full backup. If the store had accepted an event of the new history by that time, it returns the first file
// of the lost history. Otherwise it returns a chain with only the lost backup.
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

// splitNewest splits the chain before its last full backup.
func splitNewest(chain client.BackupChain) (earlier, last client.BackupChain) {
	last = chain.Newest()
	return chain[:len(chain)-len(last)], last
}

// firstLost returns the first file of the chain that the later backup does not continue, or nil. Such files
// contain keys that the store has lost, so they are used (and nil is returned) only if a restore to the
// position needs their events.
func firstLost(chain, later client.BackupChain, position uint64) (_ *client.BackupFile, err error) {
	differsAt := func(position uint64) bool {
		has, ofChain := chain.HistoryAt(position)
		want, ofLater := later.HistoryAt(position)
		err = cmp.Or(err, ofChain, ofLater)
		return position > later.Last().Summary.Position || has.Differs(want)
	}
	isLost := func(i int) bool { return differsAt(chain[i].Summary.Position) || keysLost(chain[:i+1], later) }
	if len(chain) == 0 || !isLost(len(chain)-1) {
		return nil, err
	}
	first := sort.Search(len(chain)-1, isLost)
	reaches := func(i int) bool { return i >= 0 && chain[i].Summary.Position >= position }
	if !reaches(first-1) && reaches(len(chain)-1) && !differsAt(position) &&
		lacksEvents(later, chain, position) && !lacksEvents(chain, later, position) {
		return nil, err
	}
	return chain[first], err
}

// keysLost reports whether a later backup shows that the store has lost writes of the chain other than
// events. Unreadable keys prove nothing; a restore reports the damage if it needs them.
func keysLost(chain, later client.BackupChain) bool {
	last, next := chain.Last(), later[0]
	if !last.Header.SameStore(&next.Header) || !last.Moment.Before(next.Moment) {
		return false
	}
	if last.LostBy(next.Applied, next.History) {
		return true
	}
	undone, _ := chain.UndoneBy(later)
	return undone
}

// lacksEvents reports whether, up to the position, the chain has only the stub of an event that the other
// backup has in full. Read errors are left for the restore to report.
func lacksEvents(chain, other client.BackupChain, position uint64) bool {
	next, stop := iter.Pull2(other.Events())
	defer stop()
	for e, err := range chain.Events() {
		twin, ofOther, more := next()
		if err != nil || ofOther != nil || !more || e.Position > position {
			break
		}
		if e.Scavenged() && !twin.Scavenged() {
			return true
		}
	}
	return false
}
