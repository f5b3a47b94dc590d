package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/base/disk"
)

// goneBackFile exists from the moment a node learns that its disk has gone back in time, until the disk is
// replaced or has caught up. The file is needed because the node that reported it may be down at the next
// start.
const goneBackFile = "goneback.json"

// goneBack is the content of goneBackFile. The zero value means that there is none.
type goneBack struct {
	Witness   string `json:"witness"`    // the node that remembers a longer log than the disk has
	TakesPart bool   `json:"takes_part"` // the other nodes needed this disk, so it votes again
}

// readGoneBack reads goneBackFile. If the file is unreadable, it assumes the worst: the disk has gone back,
// and must not take part.
func readGoneBack(dir string) (g goneBack) {
	raw, err := os.ReadFile(filepath.Join(dir, goneBackFile))
	if errors.Is(err, fs.ErrNotExist) {
		return g
	}
	if err != nil || json.Unmarshal(raw, &g) != nil || g.Witness == "" {
		return goneBack{Witness: "another node"}
	}
	return g
}

// keepGoneBackLocked saves what is known of the disk, before the node acts on it.
func (d *Directory) keepGoneBackLocked(g goneBack) {
	if g == d.past.back {
		return
	}
	if err := disk.WriteJSON(filepath.Join(d.cfg.Dir, goneBackFile), g); err != nil {
		d.cfg.Logger.Error("that this disk has gone back in time could not be saved; do not restart the node with it",
			"error", err)
	}
	select {
	case <-d.past.behind:
	default:
		if g.TakesPart {
			close(d.past.behind)
		}
	}
	d.past.back = g
}

// Behind returns a channel that is closed when this node takes part with a disk that has gone back
// in time. The caller then brings all replicas up to date, and reports with CatchingUp and CaughtUp.
func (d *Directory) Behind() <-chan struct{} { return d.past.behind }

// CatchingUp records how many stores have yet to catch up.
func (d *Directory) CatchingUp(stores int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.past.left = stores
}

// CaughtUp durably records that all replicas have caught up. The warning that writes may be lost stays until
// the node is restarted.
func (d *Directory) CaughtUp() error {
	if err := errors.Join(os.Remove(filepath.Join(d.cfg.Dir, goneBackFile)), disk.SyncDir(d.cfg.Dir)); err != nil {
		return err
	}
	d.mu.Lock()
	d.past.caughtUp = true
	d.mu.Unlock()
	d.look()
	return nil
}

// catchingUpLocked returns the warning that this node's replicas are catching up, or "" if they are not.
func (d *Directory) catchingUpLocked() string {
	if !d.past.back.TakesPart || d.past.caughtUp {
		return ""
	}
	count := "its stores"
	if d.past.left > 0 {
		count = fmt.Sprintf("its stores (%d left)", d.past.left)
	}
	return fmt.Sprintf("node %s is catching up with %s, because its disk went back in time: "+
		"keep the other nodes running until it has", d.cfg.Name, count)
}
