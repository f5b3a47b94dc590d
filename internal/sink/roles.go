package sink

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/quorate/quorate/api"
)

// mayNot matches the cluster's error message for a request that the user is not allowed to make.
var mayNot = regexp.MustCompile(
	`^user (\S+) may not ask (?:(config|cluster)\.)?(\w+)\.([\w.]+)(?: (?:about|of store) (\S+))?;`,
)

// WhatIsMissing rewords a permission error to state which role the user needs, and how to grant it.
func WhatIsMissing(refusal string) string {
	m := mayNot.FindStringSubmatch(refusal)
	if m == nil {
		return refusal
	}
	user, store := m[1], m[5]
	subject := api.Subject{Store: cmp.Or(m[2], store), Class: m[3], Verb: m[4]}
	verb, known := api.FindVerb(subject)
	if verb.Scope != api.ScopeStore && verb.Name != api.ScopeStore {
		// The name in the subject is that of a submission, a user or a node, not of a store.
		store = ""
	}
	role := api.ClusterAdmin
	for _, r := range api.AllRoles() {
		if known && verb.Roles.Has(r) && (store != "" || !r.OfStores() || !verb.Roles.Has(api.Monitor)) {
			role = r
			break
		}
	}
	of, grant := "", "quorate auth grant "+user+" --role "+string(role)
	if role.OfStores() && store != "" {
		of, grant = " of store "+store, grant+" --store "+store
	} else if role.OfStores() {
		of, grant = " of the stores", grant+" --store STORE"
	}
	return fmt.Sprintf("user %s may not do this: it needs the role %s%s; a cluster admin gives it with: %s",
		user, role, of, grant)
}

// WithRole rewords a permission error in err with WhatIsMissing. It is for the errors of individual stores of
// a pattern, which do not end the command.
func WithRole(err error) error {
	if refusal, refused := errors.AsType[*api.Error](err); refused && errors.Is(refusal, api.ErrForbidden) {
		return reworded{err, strings.Replace(err.Error(), refusal.Description, WhatIsMissing(refusal.Description), 1)}
	}
	return err
}

type reworded struct {
	error
	text string
}

func (r reworded) Error() string { return r.text }
func (r reworded) Unwrap() error { return r.error }
