package replica

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/schema"
)

// limiter checks appends against the limits in the store's record. Only the leader uses it, before it proposes.
//
// A refusal must be true: an append that is finally refused was not written and will not be. A client that
// lost an answer sends its append again, and meanwhile the store may have become full, through that very
// append. So an append whose first event already exists is let through, for the state machine to recognise
// as a retry. And a store that is full while appends are in flight asks the client to retry.
type limiter struct {
	set atomic.Pointer[limits]

	mu sync.Mutex // guards opening
	// opening counts the appends in flight for each stream, since they may create the stream. It is
	// maintained only while the number of streams is limited.
	opening map[string]int
}

type limits struct {
	api.Limits
	bucket *rate.Limiter // nil if the rate is unlimited
}

// SetLimits changes the store's limits, from the next append on. It does not block, and must not be called
// concurrently.
func (s *writer) SetLimits(l api.Limits) {
	set := &limits{Limits: l}
	if old := s.limiter.set.Load(); old != nil && old.MaxAppendsPerSecond == l.MaxAppendsPerSecond {
		set.bucket = old.bucket
	} else if n := l.MaxAppendsPerSecond; n > 0 {
		set.bucket = rate.NewLimiter(rate.Limit(n), n)
	}
	s.limiter.set.Store(set)
}

// Limits returns the store's limits.
func (s *writer) Limits() api.Limits { return s.limiter.set.Load().Limits }

// after returns a Done that calls release, unless it is nil, and then done.
func after(release func(), done Done) Done {
	if release == nil {
		return done
	}
	return func(reply any, err *api.Error) {
		release()
		done(reply, err)
	}
}

// admit refuses an append that exceeds the store's limits, does not fit its schema, or for which the disks have no
// room. The caller has already counted its bytes as in flight. If admit returns a non-nil release, the caller must call
// it once the append has its result.
func (s *writer) admit(a *Append, bytes int64, work *schema.Checker) (release func(), refused *api.Error) {
	l := s.Limits()
	if refused = s.tooShort(bytes); refused == nil && l != (api.Limits{}) {
		refused = s.tooLarge(a, &l)
	}
	if refused == nil {
		refused = s.misfit(a, work)
	}
	if refused == nil && l.MaxBytes > 0 {
		refused = s.tooFull(&l)
	}
	if refused == nil && l.MaxStreams > 0 {
		release, refused = s.openStreams(a, &l)
	}
	if refused != nil {
		again, conflict, err := s.Machine.Repeats(new(s.command(a))) // a retry gets its result, whatever the limits
		if err != nil {
			return nil, s.APIError(err)
		}
		if !again {
			return nil, cmp.Or(conflict, refused)
		}
		return nil, nil
	}
	if refused = s.tooOften(); refused == nil {
		refused = s.meetsDamage(a)
	}
	if refused != nil {
		after(release, func(any, *api.Error) {})(nil, nil) // the append is not in flight after all
		return nil, refused
	}
	return release, nil
}

func (s *writer) tooLarge(a *Append, l *api.Limits) *api.Error {
	if l.MaxAppendEvents > 0 && len(a.Events) > l.MaxAppendEvents {
		return api.ErrTooLarge.With("%d events; the limit max_append_events of store %s is %d; "+
			"split the append; nothing was written", len(a.Events), s.Name(), l.MaxAppendEvents)
	}
	sum := 0
	for i := range a.Events {
		e := &a.Events[i]
		n := e.Size()
		if l.MaxEventBytes > 0 && n > l.MaxEventBytes {
			return api.ErrTooLarge.With("events[%d]: data and metadata have %d bytes; the limit max_event_bytes "+
				"of store %s is %d; keep large bodies elsewhere and append a reference; nothing was written",
				i, n, s.Name(), l.MaxEventBytes)
		}
		sum += n
	}
	if l.MaxAppendBytes > 0 && sum > l.MaxAppendBytes {
		return api.ErrTooLarge.With("data and metadata of all events have %d bytes; "+
			"the limit max_append_bytes of store %s is %d; split the append; nothing was written",
			sum, s.Name(), l.MaxAppendBytes)
	}
	return nil
}

func (s *writer) tooFull(l *api.Limits) *api.Error {
	n, err := s.Machine.BytesAgainst(l.MaxBytes)
	switch {
	case err != nil:
		return s.APIError(err)
	case n < l.MaxBytes:
		return nil
	case s.batcher.busy(): // an earlier attempt of this append may be in flight
		e := api.ErrRateLimited.With("store %s is at its limit max_bytes, and appends are under way; "+
			"nothing was written; ask again to learn whether it is full", s.Name())
		e.RetryAfterMS = 10
		return e
	}
	s.Machine.Squeeze()
	return api.ErrStoreFull.With("store %s has %d bytes, and its limit max_bytes is %d; nothing was written; "+
		"raise the limit (%s), or use another store", s.Name(), n, l.MaxBytes, s.raise("max-bytes"))
}

// AdmitBytes refuses a write other than an append when the store or a disk is full. The caller must then
// check whether the write has already taken effect, as admit does, so that a retry or a no-op is not
// answered with "nothing was written".
func (s *writer) AdmitBytes() *api.Error {
	if err := s.tooShort(0); err != nil {
		return err
	}
	if l := s.Limits(); l.MaxBytes > 0 {
		return s.tooFull(&l)
	}
	return nil
}

// AdmitDisk is AdmitBytes without the store's own limit.
func (s *writer) AdmitDisk() *api.Error { return s.tooShort(0) }

func (s *writer) raise(flag string) string {
	return fmt.Sprintf("quorate store update %s --%s N", s.Name(), flag)
}

// openStreams counts the streams that the append may create. The count is exact: streams of appends in
// flight and existing streams are counted against one state.
func (s *writer) openStreams(a *Append, l *api.Limits) (release func(), refused *api.Error) {
	names := []string{a.Stream}
	if a.Stream == "" {
		first, others, _ := spread(a.Events)
		names = append([]string{first}, others...)
	}
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	opening := s.limiter.opening
	if s.Machine.StreamsNow()+uint64(len(opening)+len(names)) > uint64(l.MaxStreams) { // some of them may already exist
		all := make([]string, 0, len(opening)+len(names))
		for name := range opening {
			all = append(all, name)
		}
		_, ours, err := s.Machine.StreamCount(names)
		if err != nil {
			return nil, s.APIError(err)
		}
		for _, name := range names {
			if opening[name] == 0 {
				all = append(all, name)
			}
		}
		streams, missing, err := s.Machine.StreamCount(all)
		if err != nil {
			return nil, s.APIError(err)
		}
		if ours > 0 && streams+uint64(missing) > uint64(l.MaxStreams) {
			return nil, api.ErrStoreFull.With("store %s has %d streams, and its limit max_streams is %d; "+
				"nothing was written; append to an existing stream, or raise the limit (%s)",
				s.Name(), streams, l.MaxStreams, s.raise("max-streams"))
		}
	}
	if opening == nil {
		opening = make(map[string]int)
		s.limiter.opening = opening
	}
	for _, name := range names {
		opening[name]++
	}
	return func() {
		s.limiter.mu.Lock()
		defer s.limiter.mu.Unlock()
		for _, name := range names {
			opening[name]--
			if opening[name] == 0 {
				delete(opening, name)
			}
		}
	}, nil
}

func (s *writer) tooOften() *api.Error {
	set := s.limiter.set.Load()
	bucket, limit := set.bucket, set.MaxAppendsPerSecond
	if bucket == nil {
		return nil
	}
	now := s.host.Now()
	r := bucket.ReserveN(now, 1)
	wait := r.DelayFrom(now)
	if wait <= 0 {
		return nil
	}
	r.CancelAt(now)
	wait = max(wait.Round(time.Millisecond), time.Millisecond)
	e := api.ErrRateLimited.With("the limit max_appends_per_second of store %s is %d; "+
		"nothing was written; retry after %v, put several events into one append, or raise the limit (%s)",
		s.Name(), limit, wait, s.raise("max-appends-per-second"))
	e.RetryAfterMS = wait.Milliseconds()
	return e
}
