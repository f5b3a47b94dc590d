package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// present is the work for a store of which this node has a replica.
type present struct {
	*Scrubber
	*Replica
	store    Store
	notifies bool // the work is for an erasure, so nodes that may have had a replica are notified
	scrub    *fsm.Scrub
}

func (p *present) closed() bool {
	r := p.Host.Replica(p.store)
	return r == nil || r.Machine != p.Machine
}

func (p *present) prepare(ctx context.Context, impatient bool) error {
	if p.closed() {
		return errOver
	}
	if err := p.arriving(p.store); err != nil {
		return err
	}
	if p.scrub == nil {
		if err := p.begin(ctx); err != nil {
			return err
		}
	}
	if err := errors.Join(p.addEntry(), p.scrubState(ctx)); errors.Is(err, errMore) {
		return errMore
	} else if err != nil {
		return err
	}
	if !p.EndBackups(p.scrub.Last(), impatient) {
		return errors.New("it is waiting for a backup in progress")
	}
	if applied, _ := p.Machine.Applied(); applied <= p.scrub.Last() {
		var err error
		// The log cannot be cut until the leader adds an entry, which may wait for its next pass. On a full
		// disk, cut all but the last entry.
		if p.Host.Full() && p.Group.Logs(applied-1) {
			err = p.cutLog(ctx, applied-1, impatient)
		}
		return cmp.Or(err, errors.New("it waits for the store's leader"))
	}
	return p.cutLog(ctx, p.scrub.Last(), impatient)
}

// cutLog removes the log's entries up to upTo, once no member needs them or impatient is set.
func (p *present) cutLog(ctx context.Context, upTo uint64, impatient bool) error {
	if !impatient && p.Group.Logs(upTo) {
		if behind := p.Group.Behind(ctx, upTo+1); len(behind) > 0 {
			return fmt.Errorf("it waits a moment for %s to catch up", strings.Join(behind, " and "))
		}
	}
	p.notify(ctx) // once more, for nodes that missed the first notification
	return p.Group.CutLog(upTo)
}

// begin makes sure that a majority has the store, and that this replica has caught up. Then the replicas that
// were set aside are not needed.
func (p *present) begin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	if p.Group.Seen().Leader == "" || p.Group.LinearizableRead(ctx) != nil {
		return errors.New("it waits for a majority of the store's replicas")
	}
	p.scrub = p.Machine.Scrub()
	p.notify(ctx)
	return nil
}

// notify reports an erasure to the nodes that have no replica of the store.
func (p *present) notify(ctx context.Context) {
	if p.notifies {
		ctx, cancel := context.WithTimeout(ctx, askWithin)
		defer cancel()
		others := slices.DeleteFunc(slices.Clone(p.Host.Peers()), func(id string) bool {
			return slices.Contains(p.Group.Replicas(), id)
		})
		p.askAll(ctx, others, Question{Store: p.store, Erasures: p.scrub.Erasures})
	}
}

// addEntry has the leader append an entry without commands if necessary, because a log always keeps its last
// entry.
//
// Data of 0.2.0: a leader that had to guess the index of its last deletion may guess one entry lower than its
// followers.
func (p *present) addEntry() error {
	if applied, _ := p.Machine.Applied(); applied > p.scrub.Last()+1 || p.Group.Seen().Role != raftnode.Serving {
		return nil
	}
	proposal, err := p.Group.Propose(fsm.EncodeBodies(nil))
	if err == nil {
		_, err = proposal.Wait()
	}
	return err
}

func (p *present) scrubState(ctx context.Context) error {
	for began := time.Now(); time.Since(began) < roundTime && ctx.Err() == nil; {
		did, err := p.scrub.Step()
		p.Scavenged.Add(uint64(did.Events))
		if errors.Is(err, fsm.ErrDamaged) {
			p.Examine()
		}
		if err != nil || !did.More {
			return err
		}
	}
	return errMore
}

func (p *present) finish() error {
	if p.closed() {
		return errOver
	}
	if err := p.emptyAside(p.store, p.notifies); err != nil {
		return err
	}
	err := p.scrub.Finish(p.Now())
	if err == nil && p.notifies {
		p.Logger.Info("erased streams are scrubbed from the replica and the log",
			"store", p.store.Name, "erasures", p.scrub.Erasures)
	}
	return err
}

// former is the work for a store of which this node may have had a replica.
type former struct {
	*Scrubber
	store  Store
	erases bool // the work is for an erasure
	sure   bool // the store is known to have deleted events
}

func (f *former) prepare(ctx context.Context, impatient bool) error {
	if !f.Host.Elsewhere(f.store) || impatient && !f.sure { // the next pass asks again
		return errOver
	}
	ctx, cancel := context.WithTimeout(ctx, 2*askWithin)
	defer cancel()
	if !f.sure {
		answers := f.askAll(ctx, f.Host.Peers(), Question{Store: f.store})
		if !slices.ContainsFunc(answers, func(a answer) bool { return a.Open }) {
			return errors.New("no node with a replica of the store answers")
		}
		f.sure = slices.ContainsFunc(answers, func(a answer) bool { return a.Cut })
		if !f.sure {
			return errOver
		}
	}
	return f.Host.Leave(ctx, f.store)
}

// finish deletes the folders. That comes last, since after a crash only a folder shows that work is left.
func (f *former) finish() error {
	if !f.Host.Elsewhere(f.store) {
		return errOver
	}
	return f.emptyAside(f.store, f.erases)
}
