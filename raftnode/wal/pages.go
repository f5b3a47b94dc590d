package wal

import "time"

// Pages of the bbolt file count toward the process's memory once they have been read, and each group has at
// least one. So they are released soon. The release is postponed while many groups are being read, because
// the system maps a page together with its neighbours, and would do so over and over.
const (
	releaseAfter = 250 * time.Millisecond
	manyReads    = 500 // reads within releaseAfter that postpone the release
	mostPutOff   = 20  // most postponements in a row
)

// readAheadFor is how long the file is read in large chunks after a start. A value of every group is read
// then, which with a cold page cache takes six times as long page by page.
const readAheadFor = time.Minute

// touch counts a transaction, and schedules the release of the file's pages from memory.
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
		l.read(releasePages) // an error means that the pages stay mapped, or that the file is closed
		if time.Since(l.opened) > readAheadFor {
			l.read(readSingly)
		}
	})
}
