package stores

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// A damaged replica is closed, and recopied from another replica (see raftnode.Node.FetchState). The damaged
// files stay in removed/.
//
// The new replica is built in copies/<id>. It replaces the damaged one only when it is complete, so a crash
// leaves one or the other.
const (
	repairsAtMost = 2 // per day; beyond that, the disk is at fault or all replicas have the flaw
	repairsWithin = 24 * time.Hour
	repairRoom    = 3 // times the damaged state's size: the received data, the state built from it, and a margin
)

// repairer has the steps that set aside and recopy a damaged replica.
type repairer struct{ m *Manager }

// onDamage takes a damaged replica out of service. The replica stays closed, even across a restart, while the
// node's other stores continue. Closing it would wait for onDamage's caller, so a later step does that.
func (r repairer) onDamage(s *Store) {
	m, sl := r.m, s.slot
	m.mu.Lock()
	defer m.mu.Unlock()
	if sl.open == s && sl.phase != damaged && !m.closed() { // otherwise it is being opened or closed
		m.failLocked(sl, s.Damage(), s.silent.Load())
		sl.interrupt(replica.Stopping)
	}
}

// setAside closes a damaged replica.
func (r repairer) setAside(s *Store) {
	m := r.m
	m.beginClose(s, replica.Stopping)
	if err := s.close(true); err != nil {
		s.Log.Error("close a damaged replica", "error", err)
	}
	if errors.Is(s.Damage(), replica.ErrDiffers) { // its log differs too, so the replica starts over without it
		if err := m.cfg.Node.RemoveLog(s.Spec().Group()); err != nil {
			s.Log.Error("the log of a replica that differs stays", "error", err)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s.slot.open = nil
}

// repair recopies a damaged replica, if possible, and opens the copy.
func (r repairer) repair(ctx context.Context, t task) {
	m, spec, id := r.m, t.spec, t.spec.Group()
	if spec.Name == api.ConfigStore && m.cfg.Peers != nil { // it has no record, and is on every node
		spec.Wanted = m.cfg.Peers()
	}
	if err := m.cfg.Node.ForgetSleepRecord(id); err != nil { // so that every start detects the damage
		m.cfg.Logger.Debug("the note of a damaged replica stays", "store", spec.Name, "error", err)
	}
	why := r.irreparable(spec)
	m.mu.Lock()
	f := t.slot.failure
	first := f.Note == "" || f.irreparable
	f.irreparable = why != ""
	m.mu.Unlock()
	if why != "" {
		r.report(t, "it is not recopied: "+why)
		return
	}
	if first { // later tries keep the reason why the last one failed
		r.report(t, "it is being recopied from another node")
	}
	to := m.folders.copyOf(id)
	err := errors.Join(os.RemoveAll(to), os.MkdirAll(to, 0o750))
	if err == nil {
		err = m.cfg.Node.FetchState(ctx, id, to, m.leaders.peers(spec), replica.Verifier(spec, nil))
	}
	if errors.Is(err, raftnode.ErrVotesLost) {
		err = r.startEmpty(ctx, spec, to)
	}
	if err == nil {
		err = m.folders.putInPlace(id, f.Err)
	}
	if err != nil {
		if ctx.Err() == nil {
			r.report(t, fmt.Sprintf("it could not be recopied yet: %v", err))
		}
		return
	}
	m.findings.forget(id)
	m.cfg.Logger.Warn("a damaged replica was recopied from another node; the damaged copy is in removed/",
		"store", spec.Name)
	m.want(t.slot, unconfirmed)
	m.reopen(t.slot, spec)
}

// startEmpty prepares the folder of an empty replica, for when the log has lost this replica's votes. The
// store's leader must first have revoked this node's vote.
func (r repairer) startEmpty(ctx context.Context, spec replica.Spec, to string) error {
	st, err := r.m.leaders.ask(ctx, spec, raftnode.Resign)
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
	return r.m.cfg.Node.RemoveLog(spec.Group())
}

// irreparable returns why a damaged replica cannot be recopied, or "" if it can.
func (r repairer) irreparable(spec replica.Spec) string {
	if len(spec.Holders()) < 2 {
		return "the store has no other replica; see docs/operations/verifying.md#if-no-replica-is-sound"
	}
	repairs, err := r.m.folders.repairs(spec.Group())
	if err != nil {
		return err.Error()
	}
	if repairs >= repairsAtMost {
		return fmt.Sprintf("it was recopied %d times in a day; check the disk, then restart the node", repairs)
	}
	if free, total := disk.Space(r.m.cfg.Dir); total > 0 {
		if info, err := os.Stat(filepath.Join(r.m.folders.of(spec.Group()), replica.StateFile)); err == nil &&
			free < repairRoom*uint64(info.Size()) {
			return fmt.Sprintf("the disk has %d MB free, and it needs %d MB; "+
				"free space, see docs/operations/failures.md#a-full-disk", free>>20, repairRoom*info.Size()>>20)
		}
	}
	return ""
}

// report records what is being done about a damaged replica, and logs it if it has changed.
func (r repairer) report(t task, what string) {
	r.m.mu.Lock()
	f := t.slot.failure
	changed := f.Note != what
	f.Note = what
	r.m.mu.Unlock()
	if changed {
		r.m.cfg.Logger.Warn("a replica is damaged", "store", t.spec.Name, "so", what)
	}
}
