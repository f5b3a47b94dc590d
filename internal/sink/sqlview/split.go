package sqlview

import (
	"math"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// withTemporaries bounds the events of a transaction if the file uses temporary tables. Each such
// table holds several locks until the commit, even when it is dropped. All sessions of a server share
// some thousands of locks, and a transaction slows down as it collects them.
const withTemporaries = 200

// mostAtOnce returns the file's limit on the number of events or erasures in one transaction.
func (f *File) mostAtOnce() int {
	if f.temporaries {
		return withTemporaries
	}
	return math.MaxInt
}

// splits reports whether a transaction for n events is to be tried again with fewer, because it has
// run out of locks or memory.
func (j *Job) splits(err error, n int) bool {
	if n < 2 || !hasCode(err, "53200") {
		return false
	}
	j.warnOnce("the database has run out of locks or memory, so the view takes fewer events at a time; " +
		"consider raising max_locks_per_transaction")
	return true
}

// eraseInParts calls commit with as many erasures at a time as a transaction can take. Each call gets the
// erasure mark that its part reaches. The last call gets the argument "to".
func (j *Job) eraseInParts(
	erased []api.Erasure, to client.ErasureMark, commit func([]api.Erasure, client.ErasureMark) error,
) error {
	for most := j.File.mostAtOnce(); len(erased) > 0; {
		n, mark := min(most, len(erased)), to
		if n < len(erased) {
			mark.Number = min(to.Number, erased[n-1].Number)
		}
		switch err := commit(erased[:n], mark); {
		case err == nil:
			erased = erased[n:]
		case j.splits(err, n):
			most = n / 2
		default:
			return err
		}
	}
	return nil
}
