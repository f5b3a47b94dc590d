package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
)

// A disk can go back in time: an old snapshot of a machine, or a copy, is put in its place. It has
// forgotten votes and entries that it acknowledged, and must not take part under its old identity.
//
// The end of a disk's log only grows, so nodes send theirs in their hellos, and remember those of other
// nodes. A node that has just started is "apart": it exchanges no Raft messages until other nodes have sent
// it what they remember.

// LogEnd is the end of a disk's log, and the process that writes it.
type LogEnd struct {
	Process int64  `json:"process"` // when the process started by its own clock, in Unix nanoseconds
	Segment uint64 `json:"segment"` // each start begins a new segment
	Batch   uint64 `json:"batch"`   // the number of the next batch
}

// lacks reports whether a log that ended at began when its process started lacks something that another node
// remembers from an earlier process.
func (began LogEnd) lacks(remembered LogEnd) bool {
	return began.Segment > 0 && remembered.Process != began.Process &&
		(remembered.Segment >= began.Segment || remembered.Batch > began.Batch)
}

const (
	// twinTime is how long a starting node waits for a second process with its disk (a twin), after it has
	// heard from other members. A twin's hello arrives about as soon as theirs.
	twinTime = 100 * time.Millisecond
	// othersTime is how long a starting node waits for the remaining members once it has heard from some.
	othersTime = 300 * time.Millisecond

	// aloneTime is how long a node that hears from no other member waits before it serves.
	aloneTime = 500 * time.Millisecond

	pastFile  = "peers.json"
	saveEvery = time.Minute // the interval between writes of pastFile unless a node has restarted
)

// verdict is whether a node may take part.
type verdict struct {
	joins bool
	past  string // the node that remembers a longer log than the disk has; empty if there is none
}

// verdictOf decides whether a node may take part. It is a pure function of the end of the node's log at its
// start, the members whose disks are not lost, the fresh hellos, the time since another member was first
// heard, and the node (if any) that reported earlier that this disk has gone back.
//
// A disk that has gone back stays apart while the others are a majority without it. When they are not, for
// example after all machines were restored from snapshots, staying apart would stop the cluster. Then only as
// many such disks take part as are needed, in name order: more of them could elect a leader without the nodes
// that forgot nothing.
func verdictOf(
	self string, began LogEnd, members []string, others []Hello, heard time.Duration, witness string, readers ...string,
) (s verdict) {
	s.past = witness
	for _, id := range slices.Concat(members, readers) { // readers also remember where other nodes' logs ended
		i := slices.IndexFunc(others, func(h Hello) bool { return h.ServerID == id })
		if s.past == "" && id != self && i >= 0 && began.lacks(others[i].Remembers[self]) {
			s.past = others[i].Name
		}
	}
	missing, sound := 0, 0
	for _, id := range members {
		if id == self {
			continue
		}
		i := slices.IndexFunc(others, func(h Hello) bool { return h.ServerID == id })
		if i < 0 {
			missing++
			sound++
			continue
		}
		if !others[i].Back || id < self {
			sound++
		}
	}
	switch {
	case s.past != "":
		s.joins = sound <= len(members)/2
	case missing+sound == 0 || missing == 0 && heard >= twinTime:
		s.joins = true
	default:
		s.joins = heard >= othersTime
	}
	return s
}

// past is what a Directory knows about the history of disks. Directory.mu guards it.
type past struct {
	process int64
	began   LogEnd            // the end of this node's log when the node started
	apart   bool              // the node does not take part in Raft yet
	joined  chan struct{}     // closed when the node starts to take part
	since   time.Time         // when the node began to take part in Raft
	served  bool              // WaitJoined has allowed the node to serve requests
	alone   bool              // the node serves, and has heard from no other member
	reason  string            // why the node must not take part; empty if nothing prevents it
	heard   time.Time         // when another member was first heard
	disks   map[string]LogEnd // the log ends of other nodes, by server id

	back     goneBack      // the content of goneBackFile, kept even after the node has caught up
	behind   chan struct{} // closed when back.TakesPart is set
	left     int           // stores that have yet to catch up
	caughtUp bool

	twin   Hello // the hello of another process with this node's disk
	twinAt time.Time
	copied bool // the other process started first, so this one does not take part

	kept   map[string]LogEnd // the content of pastFile
	keptAt time.Time
}

// loadPast reads what this node remembered from its last run. It identifies this process by the current time,
// which no other process with the same disk shares.
func (d *Directory) loadPast() {
	d.past.process, d.past.disks = time.Now().UnixNano(), make(map[string]LogEnd)
	d.past.joined = make(chan struct{})
	// A disk that has yet to be formed has no past, and no node exchanges Raft messages with a disk that was
	// declared lost.
	d.past.apart = d.cfg.Log != nil && d.disk.State == Formed &&
		!slices.Contains(d.disk.Plan.Recovery.Lost, d.cfg.ServerID)
	if !d.past.apart {
		close(d.past.joined)
	}
	d.past.back, d.past.behind = readGoneBack(d.cfg.Dir), make(chan struct{})
	if d.past.back.TakesPart {
		close(d.past.behind)
	} else if d.past.apart && d.past.back.Witness != "" {
		d.past.reason = d.staysApart()
	}
	raw, err := os.ReadFile(filepath.Join(d.cfg.Dir, pastFile))
	if err == nil {
		err = json.Unmarshal(raw, &d.past.disks)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // not fatal: the other nodes keep such records too
		d.cfg.Logger.Warn("where the logs of other nodes were is not known", "error", err)
	}
	d.past.kept = maps.Clone(d.past.disks)
}

// logEnd returns the current end of this node's log.
func (d *Directory) logEnd() LogEnd {
	end := LogEnd{Process: d.past.process}
	if d.cfg.Log != nil {
		end.Segment, end.Batch = d.cfg.Log()
	}
	return end
}

// addPast fills in the fields of a hello that describe the history of disks.
func (d *Directory) addPast(h *Hello) {
	end := d.logEnd()
	d.mu.Lock()
	defer d.mu.Unlock()
	h.Disk, h.Apart, h.Back, h.Remembers = &end, d.past.apart, d.past.reason != "", maps.Clone(d.past.disks)
	h.Waits = h.State == Formed && !d.past.served
	if twin := d.twinLocked(); twin != nil {
		h.Twin = twin.Disk.Process
	}
	if d.past.copied { // other nodes must not mistake this process for the node
		h.ServerID, h.SameDisk = "", h.ServerID
	}
}

// rememberLocked records the end of another node's log. It ignores nodes that do not take part.
func (d *Directory) rememberLocked(h Hello) {
	if h.Disk != nil && !h.Apart && h.State == Formed && h.Plan.Cluster == d.disk.Plan.Cluster {
		d.past.disks[h.ServerID] = *h.Disk
	}
}

// savePast writes the remembered log ends to pastFile if they have changed, and a node has restarted or
// saveEvery has passed. With now it writes any change, and waits for the write.
func (d *Directory) savePast(now bool) {
	if now {
		d.keeping.Lock()
	} else if !d.keeping.TryLock() { // the disk is slow, and hellos must not wait for it
		return
	}
	d.mu.Lock()
	members := d.membersLocked()
	disks := maps.Clone(d.past.disks)
	maps.DeleteFunc(disks, func(id string, _ LogEnd) bool { return !slices.Contains(members, id) })
	started := false
	for id, end := range disks {
		started = started || end.Process != d.past.kept[id].Process
	}
	due := !maps.Equal(disks, d.past.kept) && (now || started || d.cfg.Now().Sub(d.past.keptAt) > saveEvery)
	if due {
		d.past.kept, d.past.keptAt = disks, d.cfg.Now()
	}
	d.mu.Unlock()
	if !due {
		d.keeping.Unlock()
		return
	}
	write := func() {
		defer d.keeping.Unlock()
		if err := disk.WriteJSON(filepath.Join(d.cfg.Dir, pastFile), disks); err != nil {
			d.cfg.Logger.Warn("where the logs of other nodes are is not written down", "error", err)
		}
	}
	if now {
		write()
	} else {
		go write() // ends when the file is written
	}
}

// joinLocked decides whether this node may take part, and reports whether it does so from now on.
func (d *Directory) joinLocked(self Hello, others []Hello) bool {
	p := &d.past
	if self.State != Formed || p.copied || !p.apart && p.back.TakesPart {
		return false
	}
	members := d.votersLocked()
	if p.heard.IsZero() &&
		slices.ContainsFunc(others, func(h Hello) bool { return slices.Contains(members, h.ServerID) }) {
		p.heard = d.cfg.Now()
	}
	var heard time.Duration
	if !p.heard.IsZero() {
		heard = d.cfg.Now().Sub(p.heard)
	}
	witness := p.back.Witness
	if p.back.TakesPart { // the disk has voted since its rollback; only another rollback excludes it again
		witness = ""
	}
	s := verdictOf(self.ServerID, p.began, members, others, heard, witness, d.roster.Readers()...)
	if s.past != "" && (p.apart || d.twinLocked() == nil) {
		d.keepGoneBackLocked(goneBack{Witness: s.past, TakesPart: s.joins || !p.apart})
	}
	if !p.apart {
		return false
	}
	p.reason = ""
	if !s.joins && s.past != "" {
		p.reason = d.staysApart()
	}
	p.apart = !s.joins
	if s.joins {
		p.since = d.cfg.Now()
		close(p.joined)
	}
	return s.joins
}

// staysApart returns the message that explains why a disk that has gone back takes no part.
func (d *Directory) staysApart() string {
	return fmt.Sprintf("the disk of this node, %s, has gone back in time, as %s remembers. "+
		"It is an old copy or snapshot, and lacks what the node has acknowledged since: "+replaceDisk,
		d.cfg.ServerID, d.past.back.Witness, d.cfg.Name)
}

// WaitJoined returns once the node may answer requests: either it may take part, or it has heard from no
// other member for some time, so that there is none to disturb. WaitJoined also waits while another cluster
// that is at least as strong is connected, so that the clients of that cluster do not reach this node at all.
func (d *Directory) WaitJoined(ctx context.Context) error {
	joined, began := d.past.joined, time.Now()
	look := time.NewTicker(helloForming)
	defer look.Stop()
	for {
		d.mu.Lock()
		d.past.alone = d.past.apart && d.past.reason == "" && d.past.heard.IsZero() && time.Since(began) > aloneTime
		t := d.trouble.Load()
		d.past.served = (d.past.alone || !d.past.apart) && (t == nil || !t.stray)
		served := d.past.served
		d.mu.Unlock()
		if served {
			return nil
		}
		select {
		case <-joined:
			joined = nil
		case <-look.C:
		case <-ctx.Done():
			return fmt.Errorf("the node takes no part in its cluster: %s: %w", d.Trouble(), ctx.Err())
		}
	}
}

// meet handles a hello from another process with this node's disk, which may be the last hello of this node's
// previous process. It reports whether the hello is news that should be answered.
//
// Both processes are certainly running once one has heard the other. The one that started later stays out.
func (d *Directory) meet(h Hello) (news bool) {
	d.mu.Lock()
	p := &d.past
	if h.Disk == nil || h.Disk.Process == p.process {
		d.mu.Unlock()
		return false
	}
	news = p.twin.Disk == nil || p.twin.Disk.Process != h.Disk.Process
	p.twin, p.twinAt = h, d.cfg.Now()
	late := false
	if h.Twin == p.process && h.Disk.Process < p.process && !p.copied {
		p.copied, late = true, !p.apart || p.alone
		p.apart, p.reason = true, fmt.Sprintf("this node runs twice: another process with its disk, %s, was "+
			"started before this one and is reached at %s. Stop this one, and never start a copy of a data directory: "+
			"a new node needs an empty one, and a --name of its own", d.cfg.ServerID, h.Raft)
	}
	reason := p.reason
	d.mu.Unlock()
	if late && d.cfg.OnFatal != nil { // the process has taken part, and only its exit undoes that
		d.cfg.OnFatal(errors.New(reason))
	}
	d.look()
	return news
}

// passOn forwards hellos between two processes with the same disk. Their NATS servers have the same name, so
// they do not connect to each other.
func (d *Directory) passOn(h Hello) {
	d.mu.Lock()
	old := d.seen[h.ServerID]
	d.mu.Unlock()
	another := h.Apart && old.up && processOf(old.hello) != processOf(h)
	if h.Relayed || h.SameDisk == "" && h.Twin == 0 && !another {
		return
	}
	h.Relayed = true
	if h.SameDisk == "" {
		h.ServerID, h.SameDisk = "", h.ServerID
	}
	if raw, err := json.Marshal(h); err == nil {
		d.peers.SendHello(raw) // errors are ignored, since the next hello may get through
	}
}

// twinLocked returns the hello of the other process with this node's disk, or nil if none is heard.
func (d *Directory) twinLocked() *Hello {
	if d.past.twin.Disk == nil || d.cfg.Now().Sub(d.past.twinAt) > downAfter {
		return nil
	}
	return &d.past.twin
}

// pastLocked returns any trouble with this node's disk.
func (d *Directory) pastLocked() trouble {
	t := trouble{reason: d.past.reason, foreign: d.past.reason != ""}
	if d.past.back.TakesPart {
		t.warning = fmt.Sprintf("the disk of this node, %s, "+
			"went back in time before the node was started, as %s remembers: what was acknowledged since may be lost. "+
			"An old copy or snapshot of a data directory must not be started", d.cfg.ServerID, d.past.back.Witness)
	}
	if twin := d.twinLocked(); twin != nil && twin.Twin == d.past.process && !d.past.copied {
		t.warning = fmt.Sprintf("node %s runs twice: a copy of its disk, %s, was started later and is reached at %s. "+
			"It takes no part; stop it", d.cfg.Name, d.cfg.ServerID, twin.Raft)
	}
	return t
}

// isApart reports whether this node has yet to take part in Raft.
func (d *Directory) isApart() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.past.apart
}

// processOf returns the value that distinguishes the processes of a node, or 0 if the hello has none.
func processOf(h Hello) int64 {
	if h.Disk == nil {
		return 0
	}
	return h.Disk.Process
}
