package stores

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// A damaged replica is closed, and copied anew from another one (see raftnode.Node.FetchState). What
// was damaged stays in removed/.
//
// copies/<id> is where the new one grows. It takes the place of the damaged one when it is whole, so
// a crash leaves the one or the other.
const (
	copiesDir     = "copies"
	repairsAtMost = 2 // in a day; then the disk is at fault, or all replicas have the flaw
	repairsWithin = 24 * time.Hour
	repairRoom    = 3 // times the size of the damaged state: what arrives, what is made of it, and some air
)

// damages are the errors that a copy from another node mends.
var damages = []error{fsm.ErrDamaged, raftnode.ErrDamaged, wal.ErrCorrupt}

func (f *Failure) isDamage() bool {
	for _, err := range damages {
		if errors.Is(f.Err, err) {
			return true
		}
	}
	return false
}

// repairAll begins to copy damaged replicas anew, those that can be.
func (m *Manager) repairAll() {
	for _, f := range m.Failures() {
		if f.isDamage() {
			m.repair(f.Spec)
		}
	}
}

func (m *Manager) repair(spec replica.Spec) { m.begin(spec, m.repairing(spec)) }

func (m *Manager) repairing(spec replica.Spec) step {
	return func(ctx context.Context) (step, bool) {
		f, ok := m.failure(spec)
		if !ok || !f.isDamage() {
			return nil, false
		}
		if f.closed != nil {
			select {
			case <-f.closed:
			case <-ctx.Done():
				return nil, false
			}
		}
		if err := m.cfg.Node.ForgetNote(spec.Group()); err != nil { // so that each start meets the damage
			m.cfg.Logger.Debug("the note of a damaged replica stays", "store", spec.Name, "error", err)
		}
		if why := m.irreparable(f.Spec); why != "" {
			m.note(spec, "it is not copied anew: "+why)
			return nil, false // looked at again in a while
		}
		m.note(spec, "it is being copied anew from another node")
		to := filepath.Join(m.cfg.Dir, copiesDir, spec.Group().String())
		err := errors.Join(os.RemoveAll(to), os.MkdirAll(to, 0o750))
		if err == nil {
			err = m.cfg.Node.FetchState(ctx, spec.Group(), to, m.peers(f.Spec), replica.Verifier(f.Spec, nil))
		}
		if errors.Is(err, raftnode.ErrVotesLost) {
			err = m.beginAnew(ctx, f.Spec, to)
		}
		if err == nil {
			err = m.putInPlace(f)
		}
		if err != nil {
			if ctx.Err() == nil {
				m.note(spec, fmt.Sprintf("it could not be copied anew yet: %v", err))
			}
			return nil, true
		}
		m.cfg.Logger.Warn("a damaged replica was copied anew from another node; what was damaged is in removed/", "store", spec.Name)
		m.mu.Lock()
		delete(m.failed, spec.Name)
		m.mu.Unlock()
		if m.joins(f.Spec) {
			return m.joining(f.Spec, nil), false
		}
		if s, err := m.Open(f.Spec); err == nil { // else it is listed as failed
			m.catchUp(s)
		}
		return m.goingOn(f.Spec), false
	}
}

// beginAnew makes the folder of an empty replica, once the store's leader has taken this node's vote
// from it: the log does not know how this replica has voted.
func (m *Manager) beginAnew(ctx context.Context, spec replica.Spec, to string) error {
	st, err := m.ask(ctx, spec, raftnode.Resign)
	switch {
	case err != nil:
		return err
	case st.Votes:
		return errors.New("the store's leader has not taken this replica's vote from it yet: too few others are sound")
	}
	if err := os.WriteFile(filepath.Join(to, joinFile), []byte("{}\n"), 0o640); err != nil {
		return err
	}
	if err := disk.SyncDir(to); err != nil {
		return err
	}
	return m.cfg.Node.RemoveLog(spec.Group())
}

// putInPlace replaces the damaged replica by the copy.
func (m *Manager) putInPlace(f Failure) error {
	id := f.Spec.Group()
	if why := filepath.Join(m.dir(f.Spec), replica.DamagedFile); !exists(why) { // it was met when the replica was opened
		if err := os.WriteFile(why, []byte(f.Err.Error()), 0o640); err != nil {
			return err
		}
	}
	if err := m.setAside(id.String()); err != nil {
		return err
	}
	from, to := filepath.Join(m.cfg.Dir, copiesDir, id.String()), filepath.Join(m.cfg.Dir, "stores", id.String())
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(disk.SyncDir(filepath.Dir(to)), disk.SyncDir(filepath.Dir(from)))
}

// finishCopies ends what a crash has cut off between the two renames of putInPlace, and removes
// copies that were not whole.
func (m *Manager) finishCopies() error {
	dir := filepath.Join(m.cfg.Dir, copiesDir)
	copies, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, c := range copies {
		from, to := filepath.Join(dir, c.Name()), filepath.Join(m.cfg.Dir, "stores", c.Name())
		whole := exists(filepath.Join(from, snapshotFile)) || exists(filepath.Join(from, joinFile))
		if whole && !exists(to) {
			err = errors.Join(err, os.Rename(from, to), disk.SyncDir(filepath.Dir(to)))
		} else {
			err = errors.Join(err, os.RemoveAll(from))
		}
	}
	return err
}

// irreparable says why a damaged replica is left as it is; empty: it can be copied.
func (m *Manager) irreparable(spec replica.Spec) string {
	if len(spec.Holders()) < 2 {
		return "the store has no other replica; restore a backup under another name"
	}
	repairs, err := m.repairs(spec.Group())
	if err != nil {
		return err.Error()
	}
	if repairs >= repairsAtMost {
		return fmt.Sprintf("that was done %d times in a day; look at the disk, then restart the node", repairs)
	}
	if free, total := disk.Space(m.cfg.Dir); total > 0 {
		if info, err := os.Stat(filepath.Join(m.dir(spec), replica.StateFile)); err == nil && free < repairRoom*uint64(info.Size()) {
			return fmt.Sprintf("the disk has %d MB free, and it takes %d MB; make room (removed/ holds what was set aside)", free>>20, repairRoom*info.Size()>>20)
		}
	}
	return ""
}

// repairs counts how often the replica was copied anew since the node was started, a day ago at
// most: the damaged ones are in removed/.
func (m *Manager) repairs(id wal.GroupID) (n int, err error) {
	aside, err := os.ReadDir(filepath.Join(m.cfg.Dir, "removed"))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	since := m.cfg.Now().Add(-repairsWithin)
	if m.started.After(since) {
		since = m.started
	}
	for _, e := range aside {
		stamp, ok := strings.CutPrefix(e.Name(), id.String()+"-")
		if !ok || !exists(filepath.Join(m.cfg.Dir, "removed", e.Name(), replica.DamagedFile)) {
			continue
		}
		if at, err := time.Parse(asideTime, stamp); err == nil && at.After(since) {
			n++
		}
	}
	return n, err
}

// note says what becomes of a damaged replica, once.
func (m *Manager) note(spec replica.Spec, what string) {
	m.mu.Lock()
	f, ok := m.failed[spec.Name]
	changed := ok && f.Note != what && f.Spec.Group() == spec.Group()
	if changed {
		f.Note = what
		m.failed[spec.Name] = f
	}
	m.mu.Unlock()
	if changed {
		m.cfg.Logger.Warn("a replica is damaged", "store", spec.Name, "so", what)
	}
}
