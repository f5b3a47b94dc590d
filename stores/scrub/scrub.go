// Package scrub takes what is gone from a store out of every file of a node: the state file, the
// shared log, and replicas that were set aside. An erasure starts that at once. For deletes,
// truncations and expiries a [Scrubber] makes a pass four times an hour.
//
// The invariant: a node says that something is gone only after all of that is durable, and it looks
// at its folders again each time that it says so. See DESIGN.md.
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

// Replica is one that is open and whole.
type Replica struct {
	Group     *raftnode.Group
	Machine   *fsm.FSM
	Scavenged *atomic.Uint64 // counts events
	// EndBackups reports whether no running backup keeps keys from before the entry in a file. With
	// force it takes them away.
	EndBackups func(entry uint64, force bool) bool
	// Wake wakes the store if it sleeps.
	Wake func()
}

// Host is what a Scrubber needs of the node's stores.
type Host interface {
	// Awake lists the stores that are awake here.
	Awake() []Store
	// Store returns the group's store, unless that is deleted.
	Store(wal.GroupID) (Store, bool)
	// Replica returns nil if this node has none that is whole. One that sleeps is opened for reads.
	Replica(Store) *Replica
	// Elsewhere reports whether the store exists, and this node neither has nor gets a replica.
	Elsewhere(Store) bool
	// Leave has the log forget such a store, once its leader has confirmed that this node is out.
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
	// Cut reports whether something has gone from the store, if this node has a replica. It opens
	// none whose note of sleep says that.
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

// PassEvery is how long what is deleted may wait for a scrub.
const PassEvery = 15 * time.Minute

const (
	roundPause = 100 * time.Millisecond
	roundTime  = 2 * time.Second  // after which a round begins nothing more, so that new erasures get their turn
	lookEvery  = 10 * time.Second // whether the disk is short, or a moved replica is due
	retryMost  = 5 * time.Second
	askWithin  = 2 * time.Second
	workers    = 4
)

// pace is how much of a hurry a job is in.
type pace struct {
	patience time.Duration // with members that are behind: afterwards they need a copy of the state
	logEvery time.Duration // the log is scrubbed no more often
}

var (
	urgent  = pace{10 * time.Second, time.Second}
	routine = pace{20 * time.Minute, 30 * time.Second}
)

// Scrubber scrubs the files of one node. It has nothing of a store for which nothing is due.
type Scrubber struct {
	Config
	remains
	erased erasedStores
	wake   chan struct{}

	// Run's own.
	jobs       map[Store]*job
	logScrubs  uint64
	logTried   time.Time
	logWritten uint64    // wal.Stats.Bytes when the last scrub began
	logTrimmed uint64    // the same of the last trim
	movedDue   time.Time // see lookMoved
	proveAgain time.Time // no store is verified earlier, see movedAway.prove
	proving    sync.WaitGroup

	mu       sync.Mutex // guards what follows
	looks    map[Store]pace
	busy     map[Store]bool   // has a look or a job
	why      map[Store]string // what jobs wait for
	logDue   bool             // for a store that was deleted, or for a full disk
	logError error            // of the last try
}

// job scrubs for one store: first its own files, then the log together with all other jobs.
type job struct {
	pace
	work
	began, again time.Time
	logScrub     uint64 // the one that it waits for; 0: it is not so far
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

// New returns a Scrubber that answers other nodes. It works while Run does.
func New(cfg Config) *Scrubber {
	s := &Scrubber{Config: cfg, wake: make(chan struct{}, 1), jobs: map[Store]*job{}, looks: map[Store]pace{}, why: map[Store]string{}, busy: map[Store]bool{}}
	s.opened, s.stuck, s.surveyed = map[string]*fsm.FSM{}, map[string]bool{}, map[wal.GroupID]bool{}
	if err := s.erased.load(cfg.Dir); err != nil {
		cfg.Logger.Warn("the log is scrubbed of erased stores again, since "+erasedFile+" cannot be read", "error", err)
	}
	cfg.Node.OnOwnerCall(s.onCall)
	return s
}

// Look has the store scrubbed at once, if an erasure makes that due. It does not block.
func (s *Scrubber) Look(store Store) { s.look(store, urgent) }

// Routine has the store scrubbed as by a pass. It does not block.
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
	if s.busy[store] = true; s.looks[store] != urgent {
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

// lookAwake has the stores scrubbed that are awake, and from which something has gone.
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
		maps.DeleteFunc(s.busy, func(store Store, _ bool) bool { return s.jobs[store] == nil && s.looks[store] == pace{} })
		s.mu.Unlock()
		if len(s.jobs) > 0 {
			s.rouse()
		}
	}
}

// plan makes jobs of what is to be looked at. One that is under way goes on, or a store with one
// erasure after the other would never be done with any.
func (s *Scrubber) plan() {
	s.mu.Lock()
	looks, stalled := s.looks, s.logError != nil
	s.looks = map[Store]pace{}
	s.mu.Unlock()
	for store, p := range looks {
		if j := s.jobs[store]; j != nil && (j.pace == urgent || p == routine) {
			if !stalled || !j.outdated() {
				s.look(store, p) // afterwards
				continue
			}
			p = j.pace
		}
		if w := s.workFor(store, p); w != nil {
			s.jobs[store] = &job{pace: p, work: w, began: time.Now()}
		}
	}
}

// workFor returns nil if there is none.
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
	return &present{Scrubber: s, Replica: r, store: store, tells: p == urgent}
}

// round takes the jobs of a pace further, so many at once.
func (s *Scrubber) round(ctx context.Context, p pace, atOnce int) {
	var wg sync.WaitGroup
	slots, began := make(chan struct{}, atOnce), time.Now()
	for store, j := range s.jobs { // in another order each time
		if j.pace != p || began.Before(j.again) || j.logScrub > s.logScrubs {
			continue
		}
		if slots <- struct{}{}; time.Since(began) > roundTime || ctx.Err() != nil {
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
	switch delete(s.why, store); err {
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
