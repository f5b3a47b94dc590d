// Package scrub removes a store's deleted data from every file of a node: the state file, the shared log, and
// replicas that were set aside. An erasure starts that at once. For deletes, truncations and expiries a
// [Scrubber] makes a pass four times an hour.
//
// The invariant: a node reports data as gone only after its removal from all these files is durable, and it
// checks its folders again for each such report. See DESIGN.md.
package scrub

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
)

// Store names one incarnation of a store.
type Store struct {
	Name  string      `json:"name"`
	Group wal.GroupID `json:"group"`
}

// Replica is an open and complete replica.
type Replica struct {
	Group     *raftnode.Group
	Machine   *fsm.FSM
	Scavenged *atomic.Uint64 // counts scavenged events
	// EndBackups reports whether all running backups are free of keys from before the entry. With force it
	// discards any backup's file that has such keys.
	EndBackups func(entry uint64, force bool) bool
	// Wake wakes the store if it sleeps.
	Wake func()
	// Examine has the replica verified, and repaired if it is damaged.
	Examine func()
}

// Host is what a Scrubber needs of the node's stores.
type Host interface {
	// Awake lists the stores that are awake here.
	Awake() []Store
	// Store returns the group's store, unless that is deleted.
	Store(wal.GroupID) (Store, bool)
	// Replica returns the store's replica, or nil if this node has no complete one. A sleeping replica is
	// opened for reads.
	Replica(Store) *Replica
	// Elsewhere reports whether the store exists, but this node has no replica of it and is not to get one.
	Elsewhere(Store) bool
	// Leave removes a store that is Elsewhere from the log, once its leader has confirmed that this node is
	// not a member.
	Leave(context.Context, Store) error
	// Discard moves the folders of erased stores to removed/, and has the log forget them. The node
	// does not open them again, even after a crash.
	Discard([]wal.GroupID) error
	// Peers returns the server ids of all nodes.
	Peers() []string
	// Differed reports whether a folder was set aside because it had other events than the majority.
	Differed(folder string) bool
	// Full reports whether the disk is below its reserve.
	Full() bool
	// Disk measures the disk, in bytes.
	Disk() (free, reserve uint64)
	// Short reports whether the disk needs the room of replicas that have moved away.
	Short() bool
	// Whole reports whether all replicas of the store are up, and none is known to be damaged.
	Whole(Store) bool
	// Verify verifies every replica of the store, on any node, and counts those that are sound.
	Verify(context.Context, Store) (sound, replicas int)
	// Cut reports whether the store has deleted events; known is false if this node has no replica. It opens
	// no replica whose sleep record has the answer.
	Cut(wal.GroupID) (cut, known bool)
}

// Config is what a Scrubber needs.
type Config struct {
	Host      Host
	Node      *raftnode.Node
	Dir       string        // the data directory
	KeepMoved time.Duration // see moved.go
	Now       func() time.Time
	Logger    *slog.Logger
}

// PassEvery is how long deleted data may wait for a scrub.
const PassEvery = 15 * time.Minute

const (
	roundPause = 100 * time.Millisecond
	roundTime  = 2 * time.Second  // after this a round starts no more jobs, so that new erasures get their turn
	lookEvery  = 10 * time.Second // interval between checks for low disk space and for moved replicas that are due
	retryMost  = 5 * time.Second
	askWithin  = 2 * time.Second
	workers    = 4
)

// pace is the urgency of a job.
type pace struct {
	patience time.Duration // how long to wait for lagging members, which then need a copy of the state
	logEvery time.Duration // the shortest interval between scrubs of the log
}

var (
	urgent  = pace{10 * time.Second, time.Second}
	routine = pace{20 * time.Minute, 30 * time.Second}
)

// Scrubber scrubs the files of one node. It keeps no state for a store for which nothing is due.
type Scrubber struct {
	Config
	remains
	erased erasedStores
	wake   chan struct{}

	// Only Run uses these.
	jobs       map[Store]*job
	logScrubs  uint64
	logTried   time.Time
	logWritten uint64    // wal.Stats.Bytes when the last scrub began
	logTrimmed uint64    // wal.Stats.Bytes at the last trim
	movedDue   time.Time // see lookMoved
	proveAgain time.Time // the earliest time for the next verification; see movedAway.prove
	proving    sync.WaitGroup

	mu       sync.Mutex // guards what follows
	looks    map[Store]pace
	busy     map[Store]bool   // stores that are in looks or in jobs
	why      map[Store]string // what each store's job is waiting for
	logDue   bool             // the log needs a scrub for a deleted store or a full disk
	logError error            // from the last attempt to scrub the log
}

// job scrubs for one store: first its own files, then the log together with all other jobs.
type job struct {
	pace
	work
	began, again time.Time
	logScrub     uint64 // the number of the log scrub that it waits for; 0 until prepare has succeeded
	over, warned bool
}

// work is what a job does before and after the log is scrubbed. Each is repeated until it returns nil
// or errOver.
type work interface {
	prepare(ctx context.Context, impatient bool) error
	finish() error
}

var (
	errOver = errors.New("there is nothing left to do, or not in this way")
	errMore = errors.New("its state file is being scrubbed")
)

// New returns a Scrubber that answers other nodes at once. It scrubs only while Run is running.
func New(cfg Config) *Scrubber {
	s := &Scrubber{
		Config: cfg, wake: make(chan struct{}, 1), jobs: map[Store]*job{}, looks: map[Store]pace{},
		why: map[Store]string{}, busy: map[Store]bool{},
	}
	s.opened, s.stuck, s.surveyed = map[string]*fsm.FSM{}, map[string]bool{}, map[wal.GroupID]bool{}
	if err := s.erased.load(cfg.Dir); err != nil {
		cfg.Logger.Warn("the log is scrubbed of erased stores again, since "+erasedFile+" cannot be read", "error", err)
	}
	cfg.Node.OnOwnerCall(s.onCall)
	return s
}

// Look schedules an immediate scrub of the store, if an erasure requires one. It does not block.
func (s *Scrubber) Look(store Store) { s.look(store, urgent) }

// Routine schedules a scrub of the store at the pace of a periodic pass. It does not block.
func (s *Scrubber) Routine(store Store) { s.look(store, routine) }

// Busy reports whether there is work for the store.
func (s *Scrubber) Busy(store Store) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.busy[store]
}

func (s *Scrubber) look(store Store, p pace) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy[store] = true
	if s.looks[store] != urgent {
		s.looks[store] = p
	}
	s.rouse()
}

func (s *Scrubber) rouse() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// lookAwake schedules a scrub of the awake stores that have unscrubbed deleted data.
func (s *Scrubber) lookAwake() {
	for _, store := range s.Host.Awake() {
		if r := s.Host.Replica(store); r != nil && r.Machine.Gone().Last() > r.Machine.Scrubbed().Entry {
			s.look(store, routine)
		}
	}
}

// Pass looks for work in the stores that are awake, and in removed/.
func (s *Scrubber) Pass() {
	s.lookAwake()
	s.mu.Lock()
	maps.DeleteFunc(s.surveyed, func(_ wal.GroupID, settled bool) bool { return !settled })
	s.mu.Unlock()
	s.files.Lock()
	clear(s.stuck)
	s.files.Unlock()
	s.LookAside()
}

// Run works until ctx is done.
func (s *Scrubber) Run(ctx context.Context) {
	pass := time.NewTicker(PassEvery)
	defer pass.Stop()
	look := time.NewTicker(min(lookEvery, s.KeepMoved))
	defer look.Stop()
	defer s.closeOpened()
	defer s.proving.Wait()
	for watch.Pause(ctx, roundPause) == nil {
		select {
		case <-pass.C:
			s.Pass()
		case <-look.C:
			s.lookMoved()
			s.reclaim()
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		s.plan()
		s.round(ctx, urgent, workers)
		s.round(ctx, routine, 1)
		s.scrubLog()
		s.mu.Lock()
		maps.DeleteFunc(s.busy, func(store Store, _ bool) bool {
			return s.jobs[store] == nil && s.looks[store] == pace{}
		})
		s.mu.Unlock()
		if len(s.jobs) > 0 {
			s.rouse()
		}
	}
}

// plan turns the scheduled stores into jobs. A running job is not restarted, or a store with a steady stream
// of erasures would never finish any of them.
func (s *Scrubber) plan() {
	s.mu.Lock()
	looks, stalled := s.looks, s.logError != nil
	s.looks = map[Store]pace{}
	s.mu.Unlock()
	for store, p := range looks {
		if j := s.jobs[store]; j != nil && (j.pace == urgent || p == routine) {
			if !stalled || !j.outdated() {
				s.look(store, p) // try again after the running job
				continue
			}
			p = j.pace
		}
		if w := s.workFor(store, p); w != nil {
			s.jobs[store] = &job{pace: p, work: w, began: time.Now()}
		}
	}
}

// workFor returns the work that the store needs, or nil if there is none.
func (s *Scrubber) workFor(store Store, p pace) work {
	if store == allDeleted {
		return s.newSurvey()
	} else if store == allErased {
		return s.newErasing()
	} else if store == allMoved {
		return &movedAway{Scrubber: s}
	} else if store.Name == "" {
		return &deleted{Scrubber: s, group: store.Group}
	}
	r := s.Host.Replica(store)
	if r == nil {
		if !s.Host.Elsewhere(store) || p == urgent && s.leftOfFormer(store) == nil {
			return nil
		}
		return &former{Scrubber: s, store: store, erases: p == urgent, sure: p == urgent}
	}
	entry := r.Machine.Gone().Last()
	if p == urgent {
		entry = r.Machine.Gone().Urgent()
	}
	if entry == 0 || s.leftOfReplica(store, r, entry) == nil {
		return nil
	}
	r.Wake()
	return &present{Scrubber: s, Replica: r, store: store, notifies: p == urgent}
}

// round advances the jobs of pace p, at most atOnce at a time.
func (s *Scrubber) round(ctx context.Context, p pace, atOnce int) {
	var wg sync.WaitGroup
	slots, began := make(chan struct{}, atOnce), time.Now()
	for store, j := range s.jobs { // map order varies, so no job is always last
		if j.pace != p || began.Before(j.again) || j.logScrub > s.logScrubs {
			continue
		}
		slots <- struct{}{}
		if time.Since(began) > roundTime || ctx.Err() != nil {
			break
		}
		wg.Go(func() { // ends with the step
			s.advance(ctx, store, j)
			<-slots
		})
	}
	wg.Wait()
	maps.DeleteFunc(s.jobs, func(_ Store, j *job) bool { return j.over })
}

func (s *Scrubber) advance(ctx context.Context, store Store, j *job) {
	var err error
	if j.logScrub > 0 {
		err = j.finish()
		j.over = err == nil
	} else if err = j.prepare(ctx, time.Since(j.began) > j.patience); err == nil {
		j.logScrub = s.logScrubs + 1
	}
	if errors.Is(err, fsm.ErrReplaced) {
		s.look(store, j.pace)
		err = errOver
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.why, store)
	switch err {
	case nil, errMore:
	case errOver:
		j.over = true
	default:
		s.why[store], j.again = err.Error(), time.Now().Add(min(time.Since(j.began)/10, retryMost))
		if !j.warned && time.Since(j.began) > j.patience+time.Minute {
			j.warned = true
			s.Logger.Warn("deleted data of a store is still in this node's files", "store", store.Name, "why", err)
		}
	}
}

// scrubLog scrubs the log once for all jobs that wait for it.
func (s *Scrubber) scrubLog() {
	s.mu.Lock()
	due := s.logDue
	s.logDue = false
	s.mu.Unlock()
	for _, j := range s.jobs {
		due = due || j.logScrub > s.logScrubs && time.Since(s.logTried) >= j.logEvery
	}
	if !due {
		return
	}
	err := s.checkRoom()
	if err == nil {
		s.logWritten = s.Node.LogStats().Bytes
		err = s.Node.ScrubLog()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.logScrubs++
	} else if s.logError == nil {
		s.Logger.Warn("deleted data of stores is still in this node's log", "why", err)
	}
	s.logTried, s.logError = time.Now(), err
}
