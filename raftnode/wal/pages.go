package wal

import "time"

// Pages of the bbolt file count as the process's memory once they were read, and each group has one
// at least. So they are released soon. While many groups are read that is put off: the system maps
// a page with its neighbours, and would do so again and again.
const (
	releaseAfter = 250 * time.Millisecond
	manyReads    = 500 // in that time
	mostPutOff   = 20  // times
)

// readAheadFor is how long the file is read in large pieces after a start. A value of each group is
// asked for then, which takes six times as long page by page when the system's cache is empty.
const readAheadFor = time.Minute

// touch counts a transaction, and has its pages released.
func (l *checkpointFile) touch() {
	if l.touched.Add(1) == 1 {
		l.releaseSoon(mostPutOff)
	}
}

func (l *checkpointFile) releaseSoon(mayPutOff int) {
	before := l.touched.Load()
	time.AfterFunc(releaseAfter, func() {
		if mayPutOff > 0 && l.touched.Load()-before >= manyReads {
			l.releaseSoon(mayPutOff - 1)
			return
		}
		l.touched.Store(0)
		l.read(releasePages) // if it fails they stay, or the file is closed
		if time.Since(l.opened) > readAheadFor {
			l.read(readSingly)
		}
	})
}
