package server

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
)

// Accounts and users inside the embedded server. Clients without credentials act as clientUser, as long as
// the cluster allows such clients. The node's own connections have random passwords that are generated at
// start and never leave the process. See login.go for all others.
const (
	ClientAccount = "QUORATE"
	peerAccount   = "QUORATE_PEERS"
	clientUser    = "client"
	serviceUser   = "service"
	answerUser    = "answers"
	peerUser      = "peer"
)

// Accounts of users. Each user has an account of its own, which imports what the cluster serves and
// publishes. So no user receives the requests or answers of others, and the server labels each request with
// its account. Names of accounts have no dots, since the server puts them into subjects.
const (
	userAccount  = "USER_"         // followed by the user's name
	adminAccount = "QUORATE_ADMIN" // for clients with a key that the nodes were started with
)

// Accounts of leaves. The account in which a leaf sends requests contains the user's name, as a user's own
// account does, so that any node can identify the user.
const (
	hubAccountPrefix = "QUORATE_HUB_"
	leafAccount      = "LEAF_"        // followed by the user's name
	anyLeafAccount   = "QUORATE_LEAF" // for hub clients without a user
)

// HubAccount returns the account in which a node serves the hub's account i. Each node has its own, so that
// no node mistakes another node's subscriptions there for a subscriber at the hub.
func HubAccount(i int, node string) string { return hubAccountPrefix + strconv.Itoa(i+1) + "_" + node }

// accountNamed returns the account for a connection that a leaf or a stopping node opens. It returns nil
// for any other name.
func (l *login) accountNamed(name string) *natsd.Account {
	switch {
	case strings.HasPrefix(name, hubAccountPrefix):
		if account, err := l.server.LookupAccount(name); err == nil {
			return account
		}
	case strings.HasPrefix(name, leafAccount), name == anyLeafAccount,
		strings.HasPrefix(name, userAccount), name == adminAccount:
		return l.account(name)
	}
	return nil
}

// Queue groups that requests are handed to. NATS makes one group of all queue subscriptions of a
// name, whatever their subjects, so these are names that no client may use.
const (
	groupPrefix = "$QUORATE."
	NodesGroup  = groupPrefix + "nodes"  // for requests that any node can answer
	LeafGroup   = groupPrefix + "leaves" // in a hub's account, for all nodes that serve it
	WriteGroup  = groupPrefix + "post."  // followed by the store's name; for its write subscriptions
)

// InterestMarkerPrefix is the prefix of interest markers. An interest marker is a subscription by which a server
// knows that a store's write subscription may be in reach. A node creates the interest marker first and
// withdraws it last, and all accounts share one route connection. So a server that knows no interest marker
// knows no write subscription. Interest markers are in the nodes' account: in the clients' account, a mere
// `nats sub '>'` would look like one.
const InterestMarkerPrefix = "$QUORATE.post."

// clientPermissions keeps a client without credentials from impersonating the cluster. The client cannot
// publish events, and cannot join the queue groups that receive requests, on any subject. The existence of
// write subscriptions is signalled in the nodes' account, which no client can enter.
//
// The subjects of requests are deliberately not denied. A subscription such as es.orders.> is wider than a
// denied es.*.write.>, so the server would accept it, propagate it to the other servers, and refuse each
// message that comes for it. In a queue group the message then goes to a member at another server, and with
// two such clients it would bounce between the servers forever.
func clientPermissions(prefix string) *natsd.Permissions {
	return &natsd.Permissions{
		Publish: &natsd.SubjectPermission{Deny: []string{
			InterestMarkerPrefix + ">", prefix + ".*.event.>", prefix + ".*.cloudevent.>",
		}},
		Subscribe: &natsd.SubjectPermission{Deny: []string{InterestMarkerPrefix + ">", "> " + groupPrefix + ">"}},
	}
}

// answerPermissions returns the permissions of the connection on which the service replies: it may publish
// to inboxes only.
func answerPermissions(inboxes []string) *natsd.Permissions {
	allow := make([]string, len(inboxes))
	for i, prefix := range inboxes {
		allow[i] = prefix + ">"
	}
	return &natsd.Permissions{Publish: &natsd.SubjectPermission{Allow: allow}}
}

// servicesSubject is what `nats micro` asks on.
const servicesSubject = "$SRV.>"

// Served returns the subjects on which requests arrive.
func Served(s api.Subjects) []string { return s.Classes(api.Verbs) }

// account returns the user's account, which is created when the user first connects to this node.
func (l *login) account(name string) *natsd.Account {
	l.making.Lock()
	defer l.making.Unlock()
	account, isNew := l.server.LookupOrRegisterAccount(name)
	if !isNew {
		return account
	}
	service, err := l.server.LookupAccount(ClientAccount)
	subjects := api.Subjects{Prefix: l.prefix}
	for _, s := range append(Served(subjects), servicesSubject) {
		if err == nil {
			err = account.AddServiceImport(service, s, s)
		}
	}
	for _, s := range published(subjects) {
		if err == nil {
			err = account.AddStreamImport(service, s, "")
		}
	}
	if err != nil { // without its imports, the account cannot reach the cluster
		l.log.Error("a user's account cannot reach the cluster", "account", name, "error", err)
	}
	return account
}

// published returns the subjects on which the cluster publishes.
func published(s api.Subjects) []string {
	var subjects []string
	for _, p := range api.Published {
		class := strings.Split(p, ".")[1]
		if subject := s.Of("*", class, ">"); !slices.Contains(subjects, subject) {
			subjects = append(subjects, subject)
		}
	}
	return subjects
}

// export lets users' accounts import what the cluster serves and publishes.
func (l *login) export() error {
	service, err := l.server.LookupAccount(ClientAccount)
	if err != nil {
		return err
	}
	subjects := api.Subjects{Prefix: l.prefix}
	for _, s := range Served(subjects) {
		if err := service.AddServiceExport(s, nil); err != nil {
			return fmt.Errorf("export %s: %w", s, err)
		}
	}
	if err := service.AddServiceExportWithResponse(servicesSubject, natsd.Streamed, nil); err != nil {
		return fmt.Errorf("export %s: %w", servicesSubject, err)
	}
	for _, s := range published(subjects) {
		if err := service.AddStreamExport(s, nil); err != nil {
			return fmt.Errorf("export %s: %w", s, err)
		}
	}
	return nil
}

// LeafAccount returns the account in which a hub's clients ask with the rights of user, which may be "".
func LeafAccount(user string) string {
	if user == "" {
		return anyLeafAccount
	}
	return leafAccount + user
}
