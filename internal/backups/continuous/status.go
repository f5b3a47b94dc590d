package continuous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

// mostNamed is how many stores or objects a status or the log names at once.
const mostNamed = 100

// grace is by how much the recovery point may be older than the interval of rounds, while the process counts as ready.
const grace = 30 * time.Second

// Status is the state of a process, as served by /readyz.
type Status struct {
	Destination string `json:"destination"`
	Ready       bool   `json:"ready"`
	State       string `json:"state"`
	Reason      string `json:"reason,omitempty"` // why it is not ready
	// RecoveryPoint is a time by which every acknowledged write of every store is in the backup.
	RecoveryPoint time.Time         `json:"recovery_point,omitzero"`
	Stores        int               `json:"stores"`
	Behind        int               `json:"behind"` // stores that lack writes from before the last round
	Stuck         int               `json:"stuck"`  // stores whose last try has failed
	StuckStores   []sink.StuckStore `json:"stuck_stores,omitempty"`
	Unread        string            `json:"users_unread,omitempty"` // why users and settings are not backed up

	// Counts since the process started.
	Uploads       int   `json:"uploads"`
	UploadedBytes int64 `json:"uploaded_bytes"`
	Failures      int   `json:"failures"`
	LostObjects   int   `json:"lost_objects"`

	job     api.BackupJob // as of the last round that was published
	age     time.Duration // of the recovery point, at the time of that round
	round   time.Time     // by this process's clock
	trouble error         // why no round has been published since
}

// Age returns how old the recovery point is. It is unknown before the first round.
func (s *Status) Age() (_ time.Duration, known bool) {
	return s.age + time.Since(s.round), !s.round.IsZero()
}

// status shares a Status with other goroutines.
type status struct {
	mu    sync.Mutex
	now   Status
	named int // stores whose failures were logged since the last round was published
}

func (s *status) change(fn func(*Status)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn(&s.now)
}

// Status returns the state of the process.
func (p *Process) Status() (s Status) {
	p.status.change(func(now *Status) { s = *now })
	s.Destination, s.State = p.Bucket.String(), sink.Waiting
	switch age, known := s.Age(); {
	case s.trouble != nil:
		s.Reason = s.trouble.Error()
	case !known:
		s.State = sink.Starting
	case time.Since(s.round) > p.Every+grace:
		s.Reason = "no round has ended for " + time.Since(s.round).Round(time.Second).String() +
			": the bucket or the cluster is slow"
	case !s.job.Failing.IsZero(), s.Stuck > 0 && age > p.Every+grace:
		s.Reason = s.job.Trouble
	case age > p.Every+grace:
		s.State = sink.CatchingUp
	default:
		s.State, s.Ready = sink.Following, true
	}
	return s
}

// failed records why a round or an upload has failed, unless err is nil.
func (p *Process) failed(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	p.status.change(func(s *Status) {
		if s.trouble == nil || s.trouble.Error() != err.Error() {
			p.Log.Warn("trying again", "reason", sink.WithRole(err))
		}
		s.trouble = err
		s.Failures++
	})
}

// storeFailed logs the error of a store, unless its previous try has failed too.
func (p *Process) storeFailed(store string, previous, err error) {
	p.status.change(func(s *Status) { s.Failures++ })
	if previous == nil {
		if p.status.named++; p.status.named <= mostNamed {
			p.Log.Warn("a store is not backed up; the others continue", "store", store, "reason", err)
		}
	}
}

// published records that the bucket has everything that the catalogue says.
func (p *Process) published() {
	job := api.BackupJob{Covered: p.point, Stores: archive.PatternsOf(&p.survey.Who), Failing: p.upkeep.failing,
		Behind: p.behind()}
	if p.upkeep.err != nil {
		job.Trouble = p.upkeep.err.Error()
	}
	var stuck []sink.StuckStore
	stores, oldest := 0, p.point
	for _, s := range p.stores {
		if !s.Deleted.IsZero() {
			continue
		}
		if stores++; !s.behind.IsZero() && s.behind.Before(oldest) {
			oldest = s.behind
		}
		if err := cmp.Or(s.err, s.fullErr); err != nil {
			stuck = append(stuck, sink.StuckStore{Store: s.Store, Since: cmp.Or(s.behind, p.point),
				Reason: err.Error()})
		}
		if s.fullErr != nil && s.Base != nil && p.isDue(s.Base, p.FullEvery) { // it keeps old packs from being pruned
			job.Failing = cmp.Or(job.Failing, s.Base.Since.Add(p.FullEvery))
		} else if s.fullErr != nil && s.Renew {
			job.Failing = cmp.Or(job.Failing, s.fullFailing)
		}
	}
	slices.SortFunc(stuck, func(a, b sink.StuckStore) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Store, b.Store))
	})
	if len(stuck) > 0 && job.Trouble == "" {
		job.Trouble = fmt.Sprintf("store %s: %s", stuck[0].Store, stuck[0].Reason)
	}
	was := p.Status()
	p.status.named = 0
	p.status.change(func(s *Status) {
		s.job, s.trouble, s.RecoveryPoint, s.age, s.round = job, nil, oldest, p.point.Sub(oldest), p.looked
		s.Stores, s.Behind, s.Stuck, s.Unread = stores, len(job.Behind), len(stuck), ""
		if s.StuckStores = stuck[:min(len(stuck), mostNamed)]; p.survey.Unread != nil {
			s.Unread = p.survey.Unread.Error()
		}
	})
	switch s := p.Status(); {
	case s.State == was.State:
	case s.Ready && s.Behind == 0:
		p.Log.Info("caught up", "stores", stores)
	case s.State != sink.Waiting:
		p.Log.Info("catching up", "stores", stores, "behind", s.Behind)
	}
}

// reportAlways reports to the cluster until ctx is done. It runs apart from the rounds, so that the alert has the
// reason why they have stopped.
func (p *Process) reportAlways(ctx context.Context) {
	if p.Expect == nil {
		return
	}
	every := time.Minute
	if *p.Expect > 0 {
		every = min(every, *p.Expect/4)
	}
	var last error
	for pause := min(every, time.Second); watch.Pause(ctx, pause) == nil; {
		if s := p.Status(); s.round.IsZero() && s.trouble == nil {
			continue
		}
		err := p.report(ctx)
		if err != nil && ctx.Err() == nil && (last == nil || last.Error() != err.Error()) {
			p.Log.Warn("the backup continues, but the cluster cannot raise an alert for it", "reason", err)
		}
		last, pause = err, every
	}
}

// report tells the cluster how far the backup is.
func (p *Process) report(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	s := p.Status()
	job := s.job
	job.Destination, job.EveryMS = Shortened(s.Destination, api.MaxDestination), p.Expect.Milliseconds()
	if s.trouble != nil {
		job.Trouble = s.trouble.Error()
	}
	job.Trouble = Shortened(job.Trouble, api.MaxTrouble)
	if job.Covered.IsZero() { // it has not been able to begin
		who, err := p.Client.Whoami(ctx)
		if err != nil {
			return err
		}
		job.Stores = archive.PatternsOf(who)
	}
	stores := slices.SortedFunc(maps.Keys(job.Behind), func(a, b string) int {
		return s.job.Behind[a].Compare(s.job.Behind[b])
	})
	if job.Behind = maps.Clone(job.Behind); len(stores) > api.MaxBehindStores {
		job.Covered = job.Behind[stores[api.MaxBehindStores]]
		for _, store := range stores[api.MaxBehindStores:] {
			delete(job.Behind, store)
		}
	}
	_, err := p.Client.ReportBackupJob(ctx, job)
	if refusal, ok := errors.AsType[*api.Error](err); ok {
		return fmt.Errorf("the cluster has not noted the backup: %w", refusal)
	}
	return err
}

// Shortened returns at most so many bytes of the text.
func Shortened(text string, bytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytes)], "")
}
