package stores

import (
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// files describes a replica's folder at the time the store fell asleep. At startup the node compares the
// folder with this description, since the replica might otherwise not be opened for months.
type files struct {
	Length int64 `json:"length,omitempty"` // of the state file; 0 in a sleep record of 0.3.0
	Marker bool  `json:"marker,omitempty"` // there was a snapshot marker
}

// measure records the size and presence of this replica's files in sum.
func (s *Store) measure(sum *summary) {
	_, sum.Bytes, _ = s.Size()
	sum.files = files{Marker: exists(filepath.Join(s.dir, snapshotFile))}
	if info, err := os.Stat(filepath.Join(s.dir, replica.StateFile)); err == nil {
		sum.Length = info.Size()
	}
}

// areIn reports whether the folder still has the files, and the state file is no shorter.
func (f files) areIn(dir string) bool {
	path := filepath.Join(dir, replica.StateFile)
	info, err := os.Stat(path)
	if err != nil || info.Size() < f.Length || f.Marker && !exists(filepath.Join(dir, snapshotFile)) {
		return false
	}
	return f.Length > 0 || fsm.FullLength(path)
}

// unchecked is a sleeping replica, found at startup, whose files have not been checked yet.
type unchecked struct {
	slot  *slot
	group wal.GroupID
	files files
}

// checkStep is how many folders are looked at between two pauses.
const checkStep = 1000

// checkFiles schedules a wake for the replicas whose files are missing or truncated. Opening such a replica
// replays the log if that is enough, and reports damage if not. checkFiles pauses for most of the time, so
// that it does not slow down the node's start.
func (rs sleepRecords) checkFiles(all []unchecked) {
	began := time.Now()
	for i, u := range all {
		if !u.files.areIn(rs.folders.of(u.group)) {
			rs.mu.Lock()
			if u.slot.sleeps() {
				rs.wantLocked(u.slot, wakeLater)
			}
			rs.mu.Unlock()
		}
		if i%checkStep == checkStep-1 {
			if watch.Pause(rs.ctx, 4*time.Since(began)) != nil {
				return
			}
			began = time.Now()
		}
	}
}
