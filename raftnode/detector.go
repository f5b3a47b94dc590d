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

// detector tells which nodes can be reached, once for all groups. So the groups' own timers can be
// long, and idle groups cost nothing.
//
// It sends every peer a probe each Timing.Probe, and when a connection breaks. A peer is gone after
// Timing.Silence without an answer, or sooner when its process refuses connections. Only answers to
// our own probes count as signs of life. So a peer that can send but not receive is gone too.
//
// Probes carry the sender's view of the other nodes. One node's silence may be that node's own
// trouble. So a leader is replaced only when a majority of its group's members agrees that it is
// gone (see peerView.agreed). A node whose disk hangs, and neither writes nor fails, reports itself
// as gone.
type detector struct {
	node *Node
	// The number of this process: a peer that restarts leads nothing any more, however fast it was.
	process uint64
	changed func()       // called after every change of a peer's state; must not block
	missing atomic.Bool  // some peer is gone
	back    watch.Signal // a peer answers again
	poke    chan struct{}

	mu    sync.Mutex // guards what follows, and what peers point to
	peers map[string]*peerState
	hangs bool          // this node's own disk takes a write for longer than Timing.Hang
	stood time.Duration // how long this process stood still during that write
	// late is by how much this process has lately been behind its own timers. On a machine that is
	// short of processor time answers are there and not read yet, so peers get as much longer.
	late time.Duration
}

type peerState struct {
	groups   int       // open groups that have it as a member
	gone     bool      // true until it is heard for the first time
	since    time.Time // when it began to be watched, or a new process of it said so
	heard    time.Time // when the last answered probe was sent
	asked    time.Time // when it was first probed since it has answered; zero: not yet
	failing  time.Time // since when its connections fail; zero when they do not
	troubled bool      // a probe was not answered; messages may have been lost as well
	process  uint64    // as it last said
	view     []string  // the nodes that it thinks gone
	viewed   time.Time // when it said so
	probing  int       // probes that are not answered yet
}

const (
	// refusedFor is how long a peer's connections must fail until the peer is gone. A process that
	// has ended refuses them. One that restarts its listener does not for so long.
	refusedFor = 150 * time.Millisecond
	maxProbing = 3
)

func newDetector(n *Node, changed func()) *detector {
	var b [8]byte
	rand.Read(b[:])
	return &detector{node: n, process: binary.BigEndian.Uint64(b[:]) | 1, changed: changed, poke: make(chan struct{}, 1), peers: make(map[string]*peerState)}
}

// run ends with ctx.
func (d *detector) run(ctx context.Context) {
	timer := time.NewTimer(d.node.cfg.Timing.Probe)
	defer timer.Stop()
	due := time.Now().Add(d.node.cfg.Timing.Probe)
	for {
		select {
		case <-timer.C:
			d.wasLate(time.Since(due))
		case <-d.poke:
			if late := time.Since(due); late > 0 { // the timer is due as well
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
	// A peer gets so many times longer than this process is late: a probe and its answer wait for a
	// processor here and there, some six times.
	lateTimes  = 6
	lateAtMost = 10 * time.Second // and no more than this
	lateEnough = 20 * time.Millisecond
)

// wasLate notes by how much a timer of this process was late. It is forgotten within seconds.
//
// Of a process that stood still, as one whose machine was moved, the peers were not silent: their
// answers were not read. Nor did its disk hang. That time does not count, or it would give up all
// that it leads.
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
	if d.late = max(by, d.late*9/10); d.late < lateEnough {
		d.late = 0
	}
}

// silence is how long a peer may be silent now. d.mu is held.
func (d *detector) silence() time.Duration {
	return d.node.cfg.Timing.Silence + min(lateTimes*d.late, lateAtMost)
}

// probeAll probes every peer at once: a connection has broken, a probe has failed, or there is news
// for them.
func (d *detector) probeAll() {
	select {
	case d.poke <- struct{}{}:
	default:
	}
}

// Heard tells that the server is there, or has another address than before. It is probed at once if it
// is gone: a node that has just been started takes part as soon as its peers hear it.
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
			if p.groups--; p.groups == 0 {
				delete(d.peers, id)
			}
		}
	}
}

// round counts silent peers as gone and sends every peer a probe, which says so. It returns the
// time until the next round, which is shorter while a peer's connections fail.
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
			d.node.cfg.Logger.Error("the disk of the raft log hangs: a write has not ended; others lead what this node led, where they are a majority", "after", took)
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
	go func() { // ends with the answer, or then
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

// probed notes the outcome of a probe, and when the probe was sent.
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
			d.probeAll() // others should not go on counting this node among those that miss it
		}
		if p.process != process {
			p.process, changed = process, true
		}
		changed = d.viewedLocked(p, view) || changed
	case errors.As(err, &refusal): // it lives, and has more to do than it can
		p.answeredLocked(sent)
		p.troubled = true
	case errors.Is(err, transport.ErrOverloaded): // this node has; nothing was asked
		p.troubled = true
		if p.probing == 0 {
			p.asked = time.Time{}
		}
	default:
		p.troubled = true
		if !errors.Is(err, context.DeadlineExceeded) && p.failing.IsZero() {
			p.failing = time.Now() // not since it was sent: this process may have been paused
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

// countLocked notes whether some peer is gone.
func (d *detector) countLocked() {
	missing := false
	for _, p := range d.peers {
		missing = missing || p.gone
	}
	d.missing.Store(missing)
}

// answeredLocked notes a sign of life: an answer to a probe that was sent at the time.
func (p *peerState) answeredLocked(sent time.Time) {
	p.failing, p.asked = time.Time{}, time.Time{}
	if p.probing > 0 {
		p.asked = time.Now() // of the others, at the latest
	}
	if sent.After(p.heard) {
		p.heard = sent
	}
}

// answer is the handler of methodProbe. A peer that was gone and asks is probed at once.
func (d *detector) answer(from string, body []byte) ([]byte, error) {
	process, view, err := decodeProbe(body)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	changed := false
	if p := d.peers[from]; p != nil {
		changed = d.viewedLocked(p, view)
		if p.process != process { // a new process is not missed before it had the time to answer
			p.process, p.since, changed = process, time.Now(), true
		}
		hangs := slices.Contains(view, from) // such a one is gone though it answers; two would probe each other without a pause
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
	s := scanner{rest: raw}
	process = s.number()
	for range s.count() {
		gone = append(gone, s.text())
	}
	return process, gone, s.end()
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

// missedLocked reports whether the peer should answer and does not. A process that this node has
// never heard is not missed before it had the time to answer.
func (d *detector) missedLocked(p *peerState) bool {
	return p.gone && (p.heard.After(p.since) || time.Since(p.since) > d.node.cfg.Timing.Silence)
}

// processOf returns a number that changes when the node's process is started anew. It is 0 while it
// is not known.
func (d *detector) processOf(id string) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[id]; p != nil {
		return p.process
	}
	return 0
}
