package raftnode

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode/transport"
)

// detector is the failure detector: it tracks which nodes are reachable, once for all groups. That lets the
// groups' own timers be long, so idle groups cost nothing.
//
// It sends every peer a probe each Timing.Probe, and when a connection breaks. A peer is gone after
// Timing.Silence without an answer, or sooner when its process refuses connections. Only answers to
// our own probes count as signs of life. So a peer that can send but not receive is gone too.
//
// Probes carry the list of nodes that the sender considers gone. If only one node gets no answers, the fault
// may lie with that node. So a leader is replaced only when a majority of its group's members agrees that it
// is gone (see peerView.agreed). A node whose disk hangs, neither completing nor failing a write, reports
// itself as gone.
type detector struct {
	node *Node
	// process identifies this run of the process. A peer that restarts, however quickly, loses all its leaderships.
	process uint64
	changed func()       // called after every change of a peer's state; must not block
	missing atomic.Bool  // some peer is gone
	back    watch.Signal // signalled when a peer answers again
	poke    chan struct{}

	mu    sync.Mutex // guards what follows, and what peers point to
	peers map[string]*peerState
	hangs bool          // a write to this node's own disk has been running for longer than Timing.Hang
	stood time.Duration // how long this process was paused during that write
	// late is how late this process's own timers have recently fired. On a machine that is short of CPU,
	// answers may have arrived but not been read yet, so peers get correspondingly more time.
	late time.Duration
}

type peerState struct {
	groups   int       // number of open groups that have the peer as a member
	gone     bool      // true until the peer first answers
	since    time.Time // when watching began, or when a new process of the peer first probed this node
	heard    time.Time // when the last answered probe was sent
	asked    time.Time // when the first probe since its last answer was sent; zero if none was
	failing  time.Time // when connections to the peer began to fail; zero while they work
	troubled bool      // a probe was not answered; messages may have been lost as well
	process  uint64    // the process number it last reported
	view     []string  // the nodes that it considers gone
	viewed   time.Time // when it reported view
	probing  int       // probes that are not answered yet
}

const (
	// refusedFor is how long connections to a peer must fail before the peer counts as gone. A process that
	// has exited keeps refusing them; one that only restarts its listener recovers sooner.
	refusedFor = 150 * time.Millisecond
	maxProbing = 3
)

func newDetector(n *Node, changed func()) *detector {
	var b [8]byte
	rand.Read(b[:])
	return &detector{
		node: n, process: binary.BigEndian.Uint64(b[:]) | 1, changed: changed,
		poke: make(chan struct{}, 1), peers: make(map[string]*peerState),
	}
}

// run probes the peers until ctx is done.
func (d *detector) run(ctx context.Context) {
	timer := time.NewTimer(d.node.cfg.Timing.Probe)
	defer timer.Stop()
	due := time.Now().Add(d.node.cfg.Timing.Probe)
	for {
		select {
		case <-timer.C:
			d.wasLate(time.Since(due))
		case <-d.poke:
			if late := time.Since(due); late > 0 { // the timer is overdue too, so its lateness is recorded
				d.wasLate(late)
			}
		case <-ctx.Done():
			return
		}
		wait := d.round(ctx)
		due = time.Now().Add(wait)
		timer.Reset(wait)
	}
}

const (
	// lateTimes multiplies this process's lateness to give a peer's extra time. A probe and its answer wait
	// for a CPU about six times along the way.
	lateTimes  = 6
	lateAtMost = 10 * time.Second // upper bound of the extra time
	lateEnough = 20 * time.Millisecond
)

// wasLate records how late a timer of this process fired. The value decays within seconds.
//
// If this process was paused, for example while its machine was migrated, its peers were not silent and its
// disk did not hang; it just did not read the answers. That time is not counted, because otherwise the node
// would give up all its leaderships.
func (d *detector) wasLate(by time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if by > d.node.cfg.Timing.Silence/2 {
		if !d.hangs {
			d.stood += by
		}
		for _, p := range d.peers {
			if !p.asked.IsZero() {
				p.asked = p.asked.Add(by)
			}
			if !p.failing.IsZero() {
				p.failing = time.Now()
			}
		}
	}
	d.late = max(by, d.late*9/10)
	if d.late < lateEnough {
		d.late = 0
	}
}

// silence is how long a peer may be silent now. d.mu is held.
func (d *detector) silence() time.Duration {
	return d.node.cfg.Timing.Silence + min(lateTimes*d.late, lateAtMost)
}

// probeAll probes every peer at once. It is called when a connection breaks, a probe fails, or this node has
// a change to report.
func (d *detector) probeAll() {
	select {
	case d.poke <- struct{}{}:
	default:
	}
}

// Heard reports to the node that a server is up or has a new address. If the server counts as gone, it is
// probed at once, so a node that has just started takes part as soon as its peers learn of it.
func (n *Node) Heard(serverID string) {
	n.transport.Retry(serverID)
	d := n.detector
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[serverID]; p != nil && p.gone && p.probing < maxProbing {
		d.probeLocked(n.ctx, serverID, p)
	}
}

// watch begins to probe the members of a group that is opened. unwatch ends that.
func (d *detector) watch(members []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range members {
		if id == d.node.ServerID() {
			continue
		}
		p := d.peers[id]
		if p == nil {
			p = &peerState{gone: true, since: time.Now()}
			d.peers[id] = p
			d.missing.Store(true)
			d.probeLocked(d.node.ctx, id, p) // do not wait for the next round
		}
		p.groups++
	}
}

func (d *detector) unwatch(members []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range members {
		if p := d.peers[id]; p != nil {
			p.groups--
			if p.groups == 0 {
				delete(d.peers, id)
			}
		}
	}
}

// round marks silent peers as gone and sends every peer a probe with the result. It returns the time until
// the next round, which is shorter while connections to a peer fail.
func (d *detector) round(ctx context.Context) (wait time.Duration) {
	d.mu.Lock()
	t := d.node.cfg.Timing
	now, changed := time.Now(), d.lookAtDiskLocked()
	wait = t.Probe
	for id, p := range d.peers {
		silent := !p.asked.IsZero() && now.Sub(p.asked) > d.silence()
		refused := !p.failing.IsZero() && now.Sub(p.failing) > refusedFor
		if !p.gone && (silent || refused) {
			p.gone, changed = true, true
			d.node.cfg.Logger.Debug("peer is gone", "peer", id, "silent", silent, "refused", refused)
		}
		if p.gone {
			continue
		}
		if !p.failing.IsZero() {
			wait = min(wait, refusedFor/3)
		}
		if !p.asked.IsZero() {
			wait = min(wait, max(d.silence()-now.Sub(p.asked), time.Millisecond))
		}
	}
	for id, p := range d.peers {
		if p.probing < maxProbing {
			d.probeLocked(ctx, id, p)
		}
	}
	d.countLocked()
	d.mu.Unlock()
	if changed {
		d.changed()
	}
	return wait
}

func (d *detector) lookAtDiskLocked() (changed bool) {
	took := d.node.log.Writing()
	d.stood = min(d.stood, took)
	took -= d.stood
	if hangs := took > d.node.cfg.Timing.Hang; hangs != d.hangs {
		d.hangs, changed = hangs, true
		if hangs {
			d.node.cfg.Logger.Error("the disk of the raft log hangs: a write has not ended; "+
				"others lead what this node led, where they are a majority", "after", took)
		} else {
			d.node.cfg.Logger.Warn("the disk of the raft log responds again")
		}
	}
	return changed
}

func (d *detector) probeLocked(ctx context.Context, id string, p *peerState) {
	p.probing++
	if p.asked.IsZero() {
		p.asked = time.Now()
	}
	body := d.encodeLocked()
	d.node.wg.Add(1)
	within := d.silence()
	go func() { // ends with the answer or the timeout
		defer d.node.wg.Done()
		d.probe(ctx, id, p, body, within)
	}()
}

func (d *detector) probe(ctx context.Context, id string, p *peerState, body []byte, within time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	sent := time.Now()
	raw, err := d.node.transport.Call(ctx, id, methodProbe, body)
	d.probed(id, p, sent, raw, err)
}

// probed records the outcome of a probe that was sent at the given time.
func (d *detector) probed(id string, p *peerState, sent time.Time, raw []byte, err error) {
	var process uint64
	var view []string
	if err == nil {
		process, view, err = decodeProbe(raw)
	}
	var refusal *transport.RemoteError
	d.mu.Lock()
	p.probing--
	changed, healed := false, false
	switch {
	case err == nil:
		p.answeredLocked(sent)
		healed, p.troubled = p.troubled, false
		if hangs := slices.Contains(view, id); p.gone != hangs {
			p.gone, changed = hangs, true
			d.probeAll() // so that the others learn at once of this node's changed opinion
		}
		if p.process != process {
			p.process, changed = process, true
		}
		changed = d.viewedLocked(p, view) || changed
	case errors.As(err, &refusal): // the peer is alive but overloaded
		p.answeredLocked(sent)
		p.troubled = true
	case errors.Is(err, transport.ErrOverloaded): // this node is overloaded, and the probe was not sent
		p.troubled = true
		if p.probing == 0 {
			p.asked = time.Time{}
		}
	default:
		p.troubled = true
		if !errors.Is(err, context.DeadlineExceeded) && p.failing.IsZero() {
			p.failing = time.Now() // not the send time, because this process may have been paused
			d.probeAll()
		}
	}
	d.countLocked()
	d.mu.Unlock()
	if changed {
		d.changed()
	}
	if healed {
		d.node.notices.remindAll(id)
		d.back.Notify()
	}
}

// countLocked records whether any peer is gone.
func (d *detector) countLocked() {
	missing := false
	for _, p := range d.peers {
		missing = missing || p.gone
	}
	d.missing.Store(missing)
}

// answeredLocked records a sign of life: an answer to the probe that was sent at the given time.
func (p *peerState) answeredLocked(sent time.Time) {
	p.failing, p.asked = time.Time{}, time.Time{}
	if p.probing > 0 {
		p.asked = time.Now() // the outstanding probes were sent no later than this
	}
	if sent.After(p.heard) {
		p.heard = sent
	}
}

// answer is the handler of methodProbe. If the sender counts as gone, it is probed back at once.
func (d *detector) answer(from string, body []byte) ([]byte, error) {
	process, view, err := decodeProbe(body)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	changed := false
	if p := d.peers[from]; p != nil {
		changed = d.viewedLocked(p, view)
		if p.process != process { // the peer has restarted, and gets time to answer before it counts as gone
			p.process, p.since, changed = process, time.Now(), true
		}
		// A peer whose disk hangs stays gone although it answers. Two such peers must not probe each other
		// back in an endless loop.
		hangs := slices.Contains(view, from)
		if p.gone && !hangs && p.probing < maxProbing {
			d.probeLocked(d.node.ctx, from, p)
		}
	}
	raw := d.encodeLocked()
	d.mu.Unlock()
	if changed {
		d.changed()
	}
	return raw, nil
}

func (d *detector) viewedLocked(p *peerState, view []string) (changed bool) {
	changed = !slices.Equal(p.view, view)
	p.view, p.viewed = view, time.Now()
	return changed
}

// A probe and its answer:
//
//	process (number) · number of nodes that are gone (the sender itself if its disk hangs) ·
//	the server id of each (text), in order
func (d *detector) encodeLocked() []byte {
	b := binary.AppendUvarint(nil, d.process)
	var gone []string
	for id, p := range d.peers {
		if d.missedLocked(p) {
			gone = append(gone, id)
		}
	}
	if d.hangs {
		gone = append(gone, d.node.ServerID())
	}
	slices.Sort(gone)
	b = binary.AppendUvarint(b, uint64(len(gone)))
	for _, id := range gone {
		b = appendText(b, id)
	}
	return b
}

func decodeProbe(raw []byte) (process uint64, gone []string, err error) {
	d := newDecoder(raw)
	process = d.Uvarint()
	for range d.Count(1) {
		gone = append(gone, d.Text())
	}
	return process, gone, d.End()
}

// reachable reports whether the node answers this one.
func (d *detector) reachable(id string) bool {
	if id == d.node.ServerID() {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.peers[id]
	return p != nil && !p.gone
}

// missedLocked reports whether the peer should answer and does not. A process that has never answered this
// node is not missed until it has had time to answer.
func (d *detector) missedLocked(p *peerState) bool {
	return p.gone && (p.heard.After(p.since) || time.Since(p.since) > d.node.cfg.Timing.Silence)
}

// processOf returns a number that changes when the node's process restarts, or 0 while it is unknown.
func (d *detector) processOf(id string) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[id]; p != nil {
		return p.process
	}
	return 0
}
