package server

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// HeaderInfo is the header in which the server identifies the sender of a request from a user's account.
// The server replaces what a client has sent under this exact name; in any other letter case it is an
// ordinary header.
const HeaderInfo = "Nats-Request-Info"

// HeaderRole has the role of the signed token with which a request came over HTTP. It can only restrict
// rights, so a client gains nothing by sending it.
const HeaderRole = "Quorate-Token-Role"

// The HTTP API also sets these headers. They concern only the request that has them.
const (
	HeaderWaiter = "Quorate-Waiter" // the id under which a request that waits can be abandoned
	// HeaderAnyNode means that the client's next request may reach another node, as behind a load balancer.
	HeaderAnyNode = "Quorate-Any-Node"
)

// Asker is the user who has sent a request.
type Asker struct {
	Name   string
	Grants []api.Grant
	only   api.Role // see HeaderRole; if empty, the grants alone decide
}

// NoUser is a client without credentials, which may do everything as long as such clients are allowed.
var NoUser = &Asker{Grants: adminGrants}

// Identify returns the user who has sent a request with the header, and whether the request comes
// from a hub's client without a user. It removes the server's description from the header. The
// asker is never nil.
func (s *Server) Identify(header nats.Header) (_ *Asker, fromHub bool, _ *api.Error) {
	info, users := header[HeaderInfo], s.Users()
	fromHub = len(s.cfg.Leaf.Remotes) > 0 && len(info) == 1 && accountOf(info[0]) == anyLeafAccount
	if users == nil || users.Empty() && !users.Required && len(s.login.admins) == 0 {
		return NoUser, fromHub, nil
	}
	delete(header, HeaderInfo)
	if len(info) == 0 {
		if users.Required {
			return NoUser, false, api.ErrForbidden.With("this cluster requires a user, and the sender is unknown; " +
				"connect with credentials")
		}
		return NoUser, false, nil
	}
	if a := askerOf(info, users); a != nil {
		if a != NoUser {
			a.only = api.Role(header.Get(HeaderRole))
		}
		return a, fromHub, nil
	}
	if _, isUser := userOf(accountOf(info[0])); isUser && len(info) == 1 { // the user was added or removed a moment ago
		return NoUser, false, api.ErrNotReady.With("node %s does not know the user who asks yet, or not any more; "+
			"nothing was written; retry shortly", s.cfg.Name)
	}
	// Happens when a reply is sent to a request subject.
	return NoUser, false, api.ErrForbidden.With("the sender is unknown")
}

// RoleMay reports whether the role allows the subject's verb.
func RoleMay(role api.Role, s api.Subject) bool {
	verb, _ := api.FindVerb(s)
	return verb.Roles.Has(role)
}

// Authorize refuses a request that the asker's roles do not allow. It does not check whether the store
// exists, so a user cannot try out the names of other users' stores.
func (a *Asker) Authorize(s api.Subject) *api.Error {
	if a == NoUser || api.May(a.Grants, s) && (a.only == "" || RoleMay(a.only, s)) {
		return nil
	}
	if _, known := api.FindVerb(s); !known {
		return api.UnknownVerb(s)
	}
	return api.ErrForbidden.With("user %s may not %s; a cluster admin can allow it: quorate auth grant",
		a.Name, describeRequest(s))
}

// MaySeeServices reports whether the sender of a request about the micro service may see the cluster.
func (s *Server) MaySeeServices(header nats.Header) bool {
	info, users := header[HeaderInfo], s.Users()
	if len(info) == 0 || users == nil {
		return users == nil || !users.Required
	}
	a := askerOf(info, users)
	return a != nil && slices.ContainsFunc(a.Grants, func(g api.Grant) bool { return !g.Role.OfStores() })
}

// askerOf returns the user whose account the header names, or nil.
func askerOf(info []string, users *configsvc.Users) *Asker {
	account := ""
	if len(info) == 1 {
		account = accountOf(info[0])
	}
	if account == adminAccount {
		return &Asker{Name: api.AdminUser, Grants: adminGrants}
	}
	if account == anyLeafAccount && !users.Required {
		return NoUser
	}
	name, isUser := userOf(account)
	if u := users.Named(name); isUser && u != nil {
		return &Asker{Name: u.Name, Grants: u.Grants}
	}
	return nil
}

// userOf returns the user in whose account a request was made: the user's own, or that of the
// clients of a hub who have the user's rights.
func userOf(account string) (name string, isUser bool) {
	name, isUser = strings.CutPrefix(account, userAccount)
	if !isUser {
		name, isUser = strings.CutPrefix(account, leafAccount)
	}
	return name, isUser
}

// accountOf returns the account named in the server's description of a client. The fast path relies on the
// account being the first field and needing no escapes; anything else is parsed as JSON.
func accountOf(info string) string {
	if rest, ok := strings.CutPrefix(info, `{"acc":"`); ok {
		if account, _, ok := strings.Cut(rest, `"`); ok && !strings.Contains(account, `\`) {
			return account
		}
	}
	var client struct {
		Account string `json:"acc"`
	}
	if json.Unmarshal([]byte(info), &client) != nil {
		return ""
	}
	return client.Account
}

// describeRequest describes a request for an error message.
func describeRequest(s api.Subject) string {
	verb := s.Class + "." + s.Verb
	switch {
	case s.Store == api.ConfigStore && s.Name != "":
		return "ask " + s.Store + "." + verb + " about " + s.Name
	case s.Store == api.ConfigStore || s.Store == api.ClusterStore:
		return "ask " + s.Store + "." + verb
	}
	return "ask " + verb + " of store " + s.Store
}

// Sees reports whether the asker has a role that covers the store.
func (a *Asker) Sees(store string) bool {
	return slices.ContainsFunc(a.Grants, func(g api.Grant) bool { return !g.Role.OfStores() || g.Covers(store) })
}

// RequestKey returns the key by which the cluster identifies the asker's submitted change or transaction.
func (a *Asker) RequestKey(id string) string {
	if u := (configsvc.User{Grants: a.Grants}); u.Has(api.Provisioner) && !u.IsAdmin() {
		return configsvc.RequestKey(a.Name, id)
	}
	return id
}

// MayAdmin reports whether the asker has full rights on the store.
func (a *Asker) MayAdmin(store string) bool {
	return (a.only == "" || a.only == api.Admin) && slices.ContainsFunc(a.Grants, func(g api.Grant) bool {
		return g.Role == api.ClusterAdmin || g.Role == api.Admin && g.Covers(store)
	})
}
