package replica

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
)

// A data disk has a reserve, so that it never fills up: the log and the state files cannot tolerate a
// failed write, and freeing space needs some space first. DESIGN.md explains what the reserve is for, and
// which node refuses what at which threshold.
const (
	mostReserve  = 512 << 20
	shareReserve = 5        // a smaller disk reserves 1/shareReserve of its size …
	leastReserve = 16 << 20 // … but at least this much, which is two large appends …
	shareAtMost  = 3        // … and a tiny disk at most 1/shareAtMost of its size
	// A log segment takes 1/shareSegment of the disk, since about 25 segments may exist at once.
	shareSegment = 64
	maxSegment   = 8 << 20
	minSegment   = 1 << 20

	measureEvery = 100 * time.Millisecond

	// Before a write is refused, the disks are measured again. That may take 1/recheckShare of the time,
	// averaged over recheckWindow.
	recheckShare  = 10
	recheckWindow = 10 * time.Second

	// Amplification is the usual ratio of disk space used to bytes appended, which are written to the log
	// and to the state file.
	Amplification = 2
	// pageWaste is the worst-case ratio of space in a state file to the size of the events. Two events of a
	// little more than half a page take two pages.
	pageWaste = 2
)

// SegmentSize returns the size for log segments on the disk that holds dir.
func SegmentSize(dir string) int64 {
	_, total := disk.Space(dir)
	if total == 0 {
		return maxSegment
	}
	return int64(min(max(total/shareSegment, minSegment), maxSegment))
}

// Disk is what a node knows of a data disk.
type Disk struct {
	Up      bool   // the node is reachable
	Free    uint64 // bytes that are neither used nor needed for accepted writes
	Reserve uint64 // bytes that must stay free; 0 if unknown or disabled
}

// Short reports whether the disk is below its reserve. The node then keeps running, but takes on nothing
// that the other nodes can handle without it.
func (d Disk) Short() bool { return d.Free < d.Reserve }

// Spent reports whether half of the reserve is used up. The node then accepts nothing that makes a store
// larger, unless the store cannot commit without this node.
func (d Disk) Spent() bool { return d.Free < d.Reserve/2 }

// Describe returns a human-readable description of the free space on the node's disk.
func (d Disk) Describe(node string) string {
	return fmt.Sprintf("the data disk of node %s has %s free, and must keep %s free",
		node, Megabytes(d.Free), Megabytes(d.Reserve))
}

// Megabytes formats a number of bytes for people.
func Megabytes(n uint64) string { return fmt.Sprintf("%.1f MB", float64(n)/1e6) }

// Space measures the data disk of this node.
type Space struct {
	measure func() (free, total uint64)
	reserve int64        // as configured; 0 derives it from the disk's size, and a negative value disables it
	owed    func() int64 // bytes that are applied, and not in the state files yet
	ongoing atomic.Int64 // bytes of appends that are under way
	taken   atomic.Int64 // bytes that were accepted since the disk was measured
	pressed watch.Signal // signalled when a write waits for this node to hand over a leadership

	mu          sync.Mutex                 // guards what follows
	ask         func(serverID string) Disk // see AskOthersWith
	onShort     func()                     // see OnShort
	rechecked   time.Time                  // no recheck may begin before this time
	at          time.Time                  // when the disk was measured
	measuring   bool                       // a measurement is in progress, so a hanging disk blocks only one caller
	free, total uint64
	short       bool   // the disk was below its reserve at the last check
	coming      uint64 // bytes of states that other nodes are sending
}

// NewSpace returns a Space. NewHost explains measure and reserve. owed returns the bytes that are applied,
// and not in the state files yet.
func NewSpace(measure func() (free, total uint64), reserve int64, owed func() int64) *Space {
	return &Space{measure: measure, reserve: reserve, owed: owed}
}

// Used returns how full the disk was when it was last measured, in per cent.
func (s *Space) Used() float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return disk.Used(s.free, s.total)
}

// Now returns the disk's state as it will be once all accepted writes are on it. It measures the disk again
// if the last measurement is old, or if part of the reserve may be used up.
func (s *Space) Now() Disk { return s.excluding(0) }

// excluding is like Now, but does not count the given number of bytes that are in flight.
func (s *Space) excluding(bytes int64) Disk {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.excludingLocked(bytes)
}

func (s *Space) excludingLocked(bytes int64) Disk {
	if !s.measuring && (time.Since(s.at) >= measureEvery || s.taken.Load() > int64(s.reserveLocked()/16)) {
		s.measuring = true
		s.taken.Store(0)
		s.mu.Unlock()
		free, total := s.measure()
		s.mu.Lock()
		s.free, s.total, s.at, s.measuring = free, total, time.Now(), false
	}
	d := Disk{Up: true, Reserve: s.reserveLocked()}
	if s.short { // hysteresis; otherwise leaderships would move back and forth
		d.Reserve += d.Reserve / 8
	}
	// load this before owed, or an append that is applied meanwhile is counted in neither
	ongoing := s.ongoing.Load() - bytes
	if owed := uint64(max(pageWaste*(s.owed()+ongoing)+ongoing, 0)); owed < s.free {
		d.Free = s.free - owed
	}
	if d.Short() && !s.short && s.onShort != nil {
		s.onShort()
	}
	s.short = d.Short()
	return d
}

// expire forces a new measurement on the next check.
func (s *Space) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at = time.Time{}
}

// recheck calls look with a function that has another node measure its disk, unless rechecks have
// used up their share of the time.
func (s *Space) recheck(look func(ask func(serverID string) Disk)) {
	began := time.Now()
	s.mu.Lock()
	ask, allowed := s.ask, s.rechecked.Before(began)
	s.mu.Unlock()
	if ask == nil || !allowed {
		return
	}
	s.expire()
	look(ask)
	s.mu.Lock()
	defer s.mu.Unlock()
	if earliest := began.Add(-recheckWindow); s.rechecked.Before(earliest) {
		s.rechecked = earliest
	}
	s.rechecked = s.rechecked.Add(recheckShare * time.Since(began))
}

func (s *Space) reserveLocked() uint64 {
	switch {
	case s.reserve < 0 || s.total == 0:
		return 0
	case s.reserve > 0:
		return uint64(s.reserve)
	}
	return min(mostReserve, max(s.total/shareReserve, min(leastReserve, s.total/shareAtMost)))
}

// begin counts the bytes that an append is about to write. When the append is answered, the caller must
// subtract them from ongoing.
func (s *Space) begin(bytes int64) {
	s.ongoing.Add(bytes)
	s.taken.Add(bytes)
}

// Receive reserves space for a state that another node sends, until done is called. done is nil if the
// state would not leave both the reserve and others bytes free. needs is the free space required.
func (s *Space) Receive(bytes, others uint64) (done func(), needs uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at = time.Time{}
	d := s.excludingLocked(0)
	needs = bytes + others + s.coming + d.Reserve
	if s.total > 0 && d.Free < needs {
		return nil, needs
	}
	s.coming += bytes
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.coming -= bytes
	}, needs
}

// verdict says whether the free disk space allows an append.
type verdict int

const (
	grows   verdict = iota // the append is accepted
	moves                  // other nodes have room, and one of them is about to lead
	refused                // the append would need a disk that is below its reserve
)

// judge decides whether a store may grow, given the disks of its leader (own) and of its other voters. It
// is a pure function. A majority with room is enough, as when a node is down. A short disk does not count
// toward the majority, so that its node stays alive for when it is needed.
func judge(own Disk, others []Disk) verdict {
	majority, up, room := (len(others)+1)/2+1, 0, 0
	for _, d := range others {
		if d.Up {
			up++
			if !d.Short() {
				room++
			}
		}
	}
	switch {
	case room >= majority && own.Spent():
		return moves
	case room >= majority, room+1 >= majority && !own.Short():
		return grows
	case up+1 < majority && !own.Spent(): // too few nodes are up; disk space is not the problem
		return grows
	}
	return refused
}

// Measure is like Now, but always measures the disk again.
func (s *Space) Measure() Disk {
	s.expire()
	return s.Now()
}

// AskOthersWith sets the function that has another node measure its disk. Host.Disk may be a second
// old, which is too old to refuse a write.
func (s *Space) AskOthersWith(ask func(serverID string) Disk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ask = ask
}

// OnShort sets a function that is called when the disk is found to have become short. It must neither
// block nor use s.
func (s *Space) OnShort(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onShort = fn
}

// Pressed returns a channel that is closed when a write next waits for this node to hand a
// leadership over, because its disk has no room.
func (s *Space) Pressed() <-chan struct{} { return s.pressed.Next() }

// Full reports whether the disk is below its reserve.
func (s *Space) Full() bool { return s.Now().Short() }

// Tight reports whether the disk is near its reserve.
func (s *Space) Tight() bool {
	d := s.Now()
	return d.Free < 2*d.Reserve
}

// Accepted counts bytes that another node has sent for the log.
func (s *Space) Accepted(bytes int) { s.taken.Add(int64(bytes)) }

// tooShort refuses a write that would make the store larger while disks that it needs are short. bytes is
// the write's own share of the bytes in flight. The config store is exempt: it is small, and without it no
// space could be freed.
func (s *writer) tooShort(bytes int64) *api.Error {
	if s.Name() == api.ConfigStore {
		return nil
	}
	v, description := s.judgeDisks(bytes, s.host.Disk)
	if v == refused {
		s.host.Space.recheck(func(ask func(string) Disk) { v, description = s.judgeDisks(bytes, ask) })
	}
	switch v {
	case grows:
		return nil
	case moves: // this error makes the write wait, in order, for the next leader
		s.host.Space.pressed.Notify()
		return api.ErrNoLeader.With("%s; another node is about to lead store %s; nothing was written; retry",
			description, s.Name())
	}
	if s.batcher.busy() { // an earlier attempt of this append may be in flight
		e := api.ErrRateLimited.With("%s, and writes to store %s are under way; nothing was written; "+
			"ask again to learn whether it takes more", description, s.Name())
		e.RetryAfterMS = 10
		return e
	}
	return api.ErrStoreFull.With("%s; nothing was written; free space on the full disk: delete events or stores, or "+
		"enlarge it (see docs/operations/failures.md#a-full-disk); store %s then continues automatically",
		description, s.Name())
}

// judgeDisks applies judge to the disks of the store's voters, and describes one that is short.
func (s *writer) judgeDisks(bytes int64, diskOf func(serverID string) Disk) (v verdict, description string) {
	own := s.host.Space.excluding(bytes)
	others := make([]Disk, 0, api.MaxNodes)
	short, node := own, s.self // the disk to name in the description
	var down string
	for _, id := range s.Members() {
		if id == s.self {
			continue
		}
		d := Disk{Up: true}
		if diskOf != nil {
			d = diskOf(id)
		}
		if !d.Up {
			down = id
		}
		others = append(others, d)
		if d.Up && d.Short() && !short.Short() {
			short, node = d, id
		}
	}
	if !short.Short() {
		return grows, ""
	}
	description = short.Describe(raftnode.ServerName(node))
	if down != "" {
		description += "; node " + raftnode.ServerName(down) + " is down"
	}
	return judge(own, others), description
}
