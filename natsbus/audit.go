package natsbus

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/server"
)

// auditEvery is how often a line says the same of a user: a backup takes thousands of requests, and
// so may a program that asks again and again for what it may not have.
const auditEvery = time.Second

// audit writes down what users do beyond the daily work of an application, and what they are
// refused.
type audit struct {
	mu        sync.Mutex           // guards what follows
	said      map[string]time.Time // by user and verb: when a line was written last
	forbidden map[string]uint64    // by user
}

func (a *audit) refusals() map[string]uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.forbidden)
}

// isAudited reports whether a line is written of each request: only admins may make it, or it has
// effects outside the store.
func (r *request) isAudited() bool {
	v, known := api.FindVerb(r.subject)
	return known && !v.Roles.Has(api.Writer) && !v.Roles.Has(api.Monitor) || r.verb.has(audited)
}

// note writes down the outcome of a user's request at the node that the user has asked.
func (a *audit) note(r *request, failed *api.Error) {
	if r.asker == server.NoUser {
		return
	}
	forbidden := errors.Is(failed, api.ErrForbidden)
	if !forbidden && !r.isAudited() {
		return
	}
	key := r.asker.Name + " " + r.subject.Class + " " + r.subject.Verb
	if forbidden {
		key = r.asker.Name
	}
	a.mu.Lock()
	if forbidden {
		if a.forbidden == nil {
			a.forbidden = make(map[string]uint64)
		}
		a.forbidden[r.asker.Name]++
	}
	now := time.Now()
	quiet := (forbidden || r.subject.Class == api.ClassRead) && now.Sub(a.said[key]) < auditEvery
	if !quiet {
		if a.said == nil || len(a.said) > maxSaid {
			a.said = make(map[string]time.Time)
		}
		a.said[key] = now
	}
	a.mu.Unlock()
	if quiet {
		return
	}
	outcome := "done"
	if failed != nil {
		outcome = failed.Name
	} else if asked := (struct{ Plan bool }{}); r.subject.Store == api.ClusterStore && json.Unmarshal(r.msg.Data, &asked) == nil && asked.Plan {
		outcome = "planned" // the console asks so before each action
	}
	r.at.log.Info("audit", "user", r.asker.Name, "asks", r.subject.Store+"."+r.subject.Class+"."+r.subject.Verb, "name", auditedName(r.subject), "outcome", outcome)
}

// auditedName is what the log says of the name in a subject: of a stream that is erased, its hash.
func auditedName(s api.Subject) string {
	if s.Store != api.ConfigStore && (s.Verb == "erase" || s.Verb == "erased" && s.Name != "") { // in any class, so also of a mistyped request
		return fmt.Sprintf("%x", api.StreamHash(s.Name))
	}
	return s.Name
}

// maxSaid bounds what is remembered of lines.
const maxSaid = 10_000
