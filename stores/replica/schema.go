package replica

import (
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/schema"
)

// schemaCheck checks appends against the store's schema. Only the leader uses it, before it proposes. As with the
// limiter, a refusal must be true although an earlier try of the append may have passed another version.
type schemaCheck struct {
	mu      sync.Mutex // guards what follows
	table   *schema.Table
	version *schema.Version // the store's in table; may be nil
	// earlier is how many writes the batcher had taken when the version changed.
	earlier uint64
}

// misfit refuses an append that does not fit the store's schema. work counts for the whole request.
func (s *writer) misfit(a *Append, work *schema.Checker) *api.Error {
	if lags := s.host.Schemas.Lags; lags != nil && lags() && s.Name() != api.ConfigStore {
		return api.ErrNotReady.With("the leader of store %s has been away, and a change of a schema has not reached "+
			"it yet; nothing was written; retry shortly", s.Name())
	}
	table := s.host.Schemas.Table()
	if table == nil {
		return nil
	}
	c := &s.schema
	c.mu.Lock()
	if c.table != table {
		if v := table.Of(s.Name()); v != c.version {
			c.version = v
			c.earlier, _ = s.batcher.progress()
		}
		c.table = table
	}
	version, earlier := c.version, c.earlier
	c.mu.Unlock()
	if version == nil {
		return nil
	}
	// A check may be costly, so the store's rate bounds those of refused appends too.
	if bucket := s.limiter.set.Load().bucket; bucket != nil && bucket.TokensAt(s.host.Now()) < 1 {
		if refused := s.tooOften(); refused != nil {
			return refused
		}
	}
	refused := table.Admit(work, version, a.Events)
	if refused == nil {
		return nil
	}
	s.tooOften()
	if _, decided := s.batcher.progress(); decided < earlier {
		refused = api.ErrRateLimited.With("the schema of store %s has just changed, and earlier appends are "+
			"under way; nothing was written; ask again to learn whether this one fits", s.Name())
		refused.RetryAfterMS = 10
	}
	return refused
}
