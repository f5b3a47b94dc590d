package stores

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/replica"
)

// findingsDir has a file for each replica that is suspected of damage. It is outside the replicas' folders,
// so that a starting node finds them all without looking into 100,000 folders.
const findingsDir = "findings"

// findings records which of the node's replicas may be damaged or differ from the others, across restarts.
type findings struct {
	dir string
	log *slog.Logger

	mu  sync.Mutex // guards all
	all map[wal.GroupID]replica.Finding
}

func findingsIn(data string) *findings { return &findings{dir: filepath.Join(data, findingsDir)} }

// loadFindings reads the findings from disk. It treats an unreadable file as a sign of damage.
func loadFindings(data string, log *slog.Logger) *findings {
	f := findingsIn(data)
	f.log, f.all = log, make(map[wal.GroupID]replica.Finding)
	files, err := os.ReadDir(f.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Error("it is not known which replicas were found damaged; run quorate verify --all", "error", err)
	}
	for _, file := range files {
		var id wal.GroupID
		if id.UnmarshalText([]byte(strings.TrimSuffix(file.Name(), ".json"))) != nil {
			continue
		}
		found, err := f.read(id)
		if err != nil {
			found = replica.Finding{Damage: true}
		}
		f.all[id] = found
	}
	return f
}

// read returns what a replica's file says. The error is fs.ErrNotExist if there is no evidence against the replica.
func (f *findings) read(id wal.GroupID) (found replica.Finding, _ error) {
	raw, err := os.ReadFile(f.path(id))
	if err == nil && (json.Unmarshal(raw, &found) != nil || found == (replica.Finding{})) {
		err = errors.New("the finding is damaged")
	}
	return found, err
}

func (f *findings) path(id wal.GroupID) string { return filepath.Join(f.dir, id.String()+".json") }

func (f *findings) of(id wal.GroupID) replica.Finding {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.all[id]
}

func (f *findings) has(id wal.GroupID) bool { return f.of(id) != replica.Finding{} }

func (f *findings) groups() []wal.GroupID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Keys(f.all))
}

// set records a finding, which is durable on return unless set logs an error. Calls for one replica must not
// overlap.
func (f *findings) set(id wal.GroupID, found replica.Finding) {
	if found == (replica.Finding{}) {
		f.forget(id)
		return
	}
	f.mu.Lock()
	f.all[id] = found
	f.mu.Unlock()
	err := errors.Join(os.MkdirAll(f.dir, 0o750), disk.SyncDir(filepath.Dir(f.dir)))
	if disk.WriteJSON(f.path(id), found) != nil { // a full disk may still take an empty file
		err = errors.Join(err, os.WriteFile(f.path(id), nil, 0o640), disk.SyncDir(f.dir))
	}
	if err != nil {
		f.log.Error("a restart would forget that a replica may be damaged", "group", id, "error", err)
	}
}

// forget removes a finding. It does not sync: a finding that reappears after a crash only costs one
// examination.
func (f *findings) forget(id wal.GroupID) {
	f.mu.Lock()
	_, known := f.all[id]
	delete(f.all, id)
	f.mu.Unlock()
	if !known {
		return
	}
	if err := os.Remove(f.path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("a replica will be examined again at the next start", "group", id, "error", err)
	}
}
