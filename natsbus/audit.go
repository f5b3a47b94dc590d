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

// auditEvery is the minimum interval between repeated audit lines for a user. A backup takes thousands of
// requests, and a program may repeat a forbidden request just as often.
const auditEvery = time.Second

// audit logs user requests that go beyond an application's daily work, and requests that are forbidden.
type audit struct {
	mu        sync.Mutex           // guards what follows
	logged    map[string]time.Time // when the last line was logged, by user and verb
	forbidden map[string]uint64    // by user
}

func (a *audit) refusals() map[string]uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.forbidden)
}

// isAudited reports whether the request belongs in the audit log: only admins may send it, or it has
// effects outside the store.
func (r *request) isAudited() bool {
	v, known := api.FindVerb(r.subject)
	return known && !v.Roles.Has(api.Writer) && !v.Roles.Has(api.Monitor) || r.verb.has(audited)
}

// note logs the outcome of a user's request on the node that received it from the user.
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
	quiet := (forbidden || r.subject.Class == api.ClassRead) && now.Sub(a.logged[key]) < auditEvery
	if !quiet {
		if a.logged == nil || len(a.logged) > maxLogged {
			a.logged = make(map[string]time.Time)
		}
		a.logged[key] = now
	}
	a.mu.Unlock()
	if quiet {
		return
	}
	outcome := "done"
	if failed != nil {
		outcome = failed.Name
	} else if asked := (struct{ Plan bool }{}); r.subject.Store == api.ClusterStore &&
		json.Unmarshal(r.msg.Data, &asked) == nil && asked.Plan {
		outcome = "planned" // the console requests a plan before each action
	}
	r.at.log.Info("audit", "user", r.asker.Name, "asks", r.subject.Store+"."+r.subject.Class+"."+r.subject.Verb,
		"name", auditedName(r.subject), "outcome", outcome)
}

// auditedName returns the subject's name as it appears in the log. An erased stream's name is hashed.
func auditedName(s api.Subject) string {
	if s.Store != api.ConfigStore && (s.Verb == "erase" || s.Verb == "erased" && s.Name != "") {
		// Hash it whatever the subject's class is, to cover mistyped requests too.
		return fmt.Sprintf("%x", api.StreamHash(s.Name))
	}
	return s.Name
}

// maxLogged bounds the number of entries in audit.logged.
const maxLogged = 10_000
