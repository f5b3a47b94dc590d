package server

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
)

// Accounts and users inside the embedded server. Clients without credentials act as clientUser, as
// long as they may; the node's own connections have passwords drawn at start that never leave the
// process. See login.go for all others.
const (
	ClientAccount = "QUORATE"
	peerAccount   = "QUORATE_PEERS"
	clientUser    = "client"
	serviceUser   = "service"
	answerUser    = "answers"
	peerUser      = "peer"
)

// Accounts of users. Each user is alone in one, which imports what the cluster serves and
// publishes. So no user hears requests or answers of others, and the server says for each request
// whose it is. Names of accounts have no dots, since the server puts them into subjects.
const (
	userAccount  = "USER_"         // and the user's name
	adminAccount = "QUORATE_ADMIN" // who has a key that the nodes were started with
)

// Accounts of leaves. The one of the questions says at any node who asks: it has the user's name in
// it, as a user's own account has.
const (
	hubAccountPrefix = "QUORATE_HUB_"
	leafAccount      = "LEAF_"        // and the user's name
	anyLeafAccount   = "QUORATE_LEAF" // of those who have none
)

// HubAccount returns the account in which a node serves one of the hub's. Each node has its own, so
// that none takes what another one publishes there for a listener at the hub.
func HubAccount(i int, node string) string { return hubAccountPrefix + strconv.Itoa(i+1) + "_" + node }

// accountNamed returns the account of one of the connections that leaves make, and a node that
// stops; nil when the name is of something else.
func (l *login) accountNamed(name string) *natsd.Account {
	switch {
	case strings.HasPrefix(name, hubAccountPrefix):
		if account, err := l.server.LookupAccount(name); err == nil {
			return account
		}
	case strings.HasPrefix(name, leafAccount), name == anyLeafAccount, strings.HasPrefix(name, userAccount), name == adminAccount:
		return l.account(name)
	}
	return nil
}

// Queue groups that requests are handed to. NATS makes one group of all queue subscriptions of a
// name, whatever their subjects, so these are names that no client may use.
const (
	groupPrefix = "$QUORATE."
	NodesGroup  = groupPrefix + "nodes"  // of what any node can answer
	LeafGroup   = groupPrefix + "leaves" // in the account of a hub: of all nodes that serve it
	WriteGroup  = groupPrefix + "post."  // and the store's name: of its write subscriptions
)

// MarkerPrefix begins the subjects by which a server knows that a store's write subscription is in
// reach. A node makes the marker first and withdraws it last, and all accounts share one route
// connection. So a server that knows no marker knows no write subscription. The marker is in the
// account of the nodes. In the clients' account, a mere `nats sub '>'` would look like a marker.
const MarkerPrefix = "$QUORATE.post."

// clientPermissions keep a client without credentials from speaking for the cluster: it cannot
// publish events, cannot join the queue groups that requests are handed to, whatever subject it
// names. Whether a write subscription exists is told in the nodes' account, where no client comes.
//
// No subject is denied that requests travel on. A subscription such as es.orders.> is wider than a
// denied es.*.write.>, so the server accepts it, tells the other servers, and refuses each message
// that comes for it; of a queue group the message then goes to a member at another server, and with
// two such clients it went to and fro forever.
func clientPermissions(prefix string) *natsd.Permissions {
	return &natsd.Permissions{
		Publish:   &natsd.SubjectPermission{Deny: []string{MarkerPrefix + ">", prefix + ".*.event.>", prefix + ".*.cloudevent.>"}},
		Subscribe: &natsd.SubjectPermission{Deny: []string{MarkerPrefix + ">", "> " + groupPrefix + ">"}},
	}
}

// answerPermissions are those of the connection on which the service answers: to inboxes, nothing
// else.
func answerPermissions(inboxes []string) *natsd.Permissions {
	allow := make([]string, len(inboxes))
	for i, prefix := range inboxes {
		allow[i] = prefix + ">"
	}
	return &natsd.Permissions{Publish: &natsd.SubjectPermission{Allow: allow}}
}

// servicesSubject is what `nats micro` asks on.
const servicesSubject = "$SRV.>"

// Served are the subjects on which requests come.
func Served(s api.Subjects) []string { return s.Classes(api.Verbs) }

// account returns the user's account, which is made when the user first comes to this node.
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
	if err != nil { // an account without imports serves nothing
		l.log.Error("a user's account cannot reach the cluster", "account", name, "error", err)
	}
	return account
}

// published are the subjects on which the cluster speaks.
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

// LeafAccount returns the account in which a hub's clients ask with the rights of the user, who may
// be empty.
func LeafAccount(user string) string {
	if user == "" {
		return anyLeafAccount
	}
	return leafAccount + user
}
