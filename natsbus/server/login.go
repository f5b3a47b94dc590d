package server

import (
	"crypto/subtle"
	"encoding/base64"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/jwt/v2"
	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/signing"
)

// loginWait is how long a client waits while this node does not know who may use the cluster. The server's
// first PING comes after 2 s, and clients do not expect it before they have logged in.
const loginWait = 1500 * time.Millisecond

// login authenticates connections. The embedded server calls it for every client.
type login struct {
	prefix   string
	password string   // of the node's own connections
	inboxes  []string // prefixes of subjects that may be answered
	admins   []string // public keys of cluster admins, whatever the records say
	log      *slog.Logger

	server *natsd.Server
	users  atomic.Pointer[configsvc.Users]
	// known is closed once the cluster's users are known. Until then, no client that might be unauthorized is
	// accepted; see Config.Guarded.
	known  chan struct{}
	letIn  sync.Once  // closes known
	turn   sync.Mutex // held while users change
	making sync.Mutex // held while an account is created
	trying sync.Mutex // held while keys are tried, see keyOf
	ours   sync.Map   // ids of the node's own connections since its start
	visits sync.Map   // by one-time password, the *Pass of a connection that Visit is opening

	stopping   atomic.Bool // the node is stopping, and accepts no more clients
	resumption resumption

	refusals refusals
	renew    func(*natsd.ConnInfo) // makes a client reconnect
}

var _ natsd.Authentication = (*login)(nil)

// newLogin creates the login for a server that is about to be created, and fills in the related options.
//
// As long as there are no users, the options name a default user for clients without credentials. The
// server then advertises that no credentials are needed, and clients may even omit CONNECT.
func newLogin(cfg Config, opts *natsd.Options, password string) (*login, error) {
	l := &login{
		prefix: cfg.Prefix, password: password, inboxes: cfg.inboxes, admins: cfg.Admins,
		log: cfg.Logger, known: make(chan struct{}),
	}
	opts.AlwaysEnableNonce = true
	if !cfg.Guarded {
		l.letIn.Do(func() { close(l.known) })
		opts.Users, opts.NoAuthUser = []*natsd.User{{
			Username: clientUser, Account: opts.Accounts[0], Permissions: clientPermissions(cfg.Prefix),
		}}, clientUser
		return l, nil
	}
	// The server drops the tokens of credentials files unless it trusts an operator. This operator signs
	// nothing: its seed is wiped at once.
	operator, err := nkeys.CreateOperator()
	if err != nil {
		return nil, err
	}
	defer operator.Wipe()
	trusted, err := operator.PublicKey()
	if err != nil {
		return nil, err
	}
	system := natsd.NewAccount(natsd.DEFAULT_SYSTEM_ACCOUNT)
	system.Issuer = trusted // the server rejects the account otherwise
	opts.TrustedKeys, opts.SystemAccount, opts.Accounts = []string{trusted}, system.Name, append(opts.Accounts, system)
	return l, nil
}

// attach installs the login in the server, which does not listen yet. The server keeps the options that it
// was created with. Had they included the login at that time, the server would have dropped its default
// user for clients without credentials.
func (l *login) attach(srv *natsd.Server, opts *natsd.Options) error {
	l.server = srv
	opts.CustomClientAuthentication = l
	return l.export()
}

// Check implements natsd.Authentication.
func (l *login) Check(c natsd.ClientAuthentication) bool {
	o := c.GetOpts()
	if inProcess(c) {
		if user := l.own(o); user != nil {
			l.ours.Store(c.GetID(), true)
			setMaxPending(c, ownMaxPending)
			c.RegisterUser(user)
			return true
		}
	} else {
		time.Sleep(l.resumption.note())
	}
	if key := l.keyOf(c, o, l.users.Load()); key != "" && slices.Contains(l.admins, key) ||
		l.passOf(c).isAdmin(l.admins) {
		// An admin may be connecting to repair the cluster, and so must not wait until the users are known.
		c.RegisterUser(l.as(adminAccount, api.AdminUser, adminGrants, nil))
		return l.stays(c)
	}
	select {
	case <-l.known:
	case <-time.After(loginWait):
		l.server.DisconnectClientByID(c.GetID()) // look like a broken connection, since clients give up after a refusal
		return false
	}
	for {
		users := l.users.Load()
		user, ok := l.whois(c, o, users)
		if !ok {
			return false
		}
		c.RegisterUser(user)
		if !l.stays(c) {
			return false
		}
		if l.users.Load() == users {
			// Otherwise the user may have changed, and setUsers may have missed this connection.
			return true
		}
	}
}

// inProcess reports whether the connection comes from this process. A connection can close at any
// moment of its login, and has no address afterwards.
func inProcess(c natsd.ClientAuthentication) bool {
	addr := c.RemoteAddress()
	return addr != nil && addr.Network() == "pipe"
}

// stays reports whether an authenticated client may stay connected. If the node is stopping, it closes the
// connection as if it were broken.
func (l *login) stays(c natsd.ClientAuthentication) bool {
	if l.stopping.Load() {
		l.server.DisconnectClientByID(c.GetID())
		return false
	}
	return true
}

// own returns the user of one of the node's own connections.
func (l *login) own(o *natsd.ClientOpts) *natsd.User {
	if subtle.ConstantTimeCompare([]byte(o.Password), []byte(l.password)) != 1 {
		return nil
	}
	user := &natsd.User{Username: o.Username}
	account := ClientAccount
	switch o.Username {
	case serviceUser:
	case answerUser:
		user.Permissions = answerPermissions(l.inboxes)
	case peerUser:
		account = peerAccount
	default:
		user.Account = l.accountNamed(o.Username)
		if user.Account == nil {
			return nil
		}
		return user
	}
	var err error
	if user.Account, err = l.server.LookupAccount(account); err != nil {
		return nil
	}
	return user
}

// whois returns the connecting user, with its current rights.
func (l *login) whois(c natsd.ClientAuthentication, o *natsd.ClientOpts, users *configsvc.Users) (*natsd.User, bool) {
	if users == nil {
		users = &configsvc.Users{}
	}
	if u, until := l.identify(c, o, users); u != nil {
		hears := u.Grants
		if l.passOf(c) != nil { // a connection opened by Visit only sends requests
			hears = nil
		}
		user := l.as(userAccount+u.Name, u.Name, hears, users.Stores(hears))
		user.ConnectionDeadline = until
		return user, true
	}
	if c.Kind() == natsd.LEAF { // a leaf without a user would be a server in the cluster's own account
		return nil, false
	}
	if users.Required || o.Token != "" || o.Password != "" || o.Username != "" && o.Username != clientUser {
		return nil, false
	}
	account, err := l.server.LookupAccount(ClientAccount)
	return &natsd.User{Username: clientUser, Account: account, Permissions: clientPermissions(l.prefix)}, err == nil
}

// identify returns the user that the client proves to be, or nil, and when the proof expires, if it does.
func (l *login) identify(
	c natsd.ClientAuthentication, o *natsd.ClientOpts, users *configsvc.Users,
) (u *configsvc.User, until time.Time) {
	if p := l.passOf(c); p != nil {
		return p.holder(users), until
	}
	if key := l.keyOf(c, o, users); key != "" {
		u = users.WithKey(key)
		if u == nil {
			u, until = l.signer(c, o, key, users)
		}
	}
	if u == nil {
		u = users.WithCertificate(nodetls.ClientNames(c.GetTLSConnectionState()))
	}
	if secret := o.Password + o.Token; u == nil && secret != "" && (o.Password == "" || o.Token == "") {
		u = users.WithToken(o.Username, secret)
	}
	return u, until
}

// adminGrants are the grants for a key that the nodes were started with.
var adminGrants = []api.Grant{{Role: api.ClusterAdmin}}

// keyOf returns the public key that the client has proved to have, or "".
func (l *login) keyOf(c natsd.ClientAuthentication, o *natsd.ClientOpts, users *configsvc.Users) string {
	if o.Sig == "" {
		return ""
	}
	sig, err := base64.RawURLEncoding.DecodeString(o.Sig)
	if err != nil {
		if sig, err = base64.StdEncoding.DecodeString(o.Sig); err != nil {
			return ""
		}
	}
	key := o.Nkey
	if key == "" && o.JWT != "" {
		claims, err := jwt.DecodeUserClaims(o.JWT)
		if err != nil {
			return ""
		}
		key = claims.Subject
	}
	if key != "" {
		if signing.UserHasSigned(key, c.GetNonce(), sig) {
			return key
		}
		return ""
	}
	// The client uses a credentials file, but the server has dropped the token that names the key, because
	// it was started before there were users. So try all keys, for one client at a time, so that strangers
	// cannot keep the node busy.
	l.trying.Lock()
	defer l.trying.Unlock()
	for _, key := range l.admins {
		if signing.UserHasSigned(key, c.GetNonce(), sig) {
			return key
		}
	}
	if users == nil {
		return ""
	}
	for key := range users.Keys() {
		if signing.UserHasSigned(key, c.GetNonce(), sig) {
			return key
		}
	}
	return ""
}

// as returns the nats-server user for one of our users.
func (l *login) as(account, name string, grants []api.Grant, stores []string) *natsd.User {
	user := &natsd.User{Username: name, Account: l.account(account), Permissions: l.permissions(grants, stores)}
	if len(user.Permissions.Subscribe.Allow) > maxHeard {
		l.log.Warn("a user cannot listen to all stores that its role covers", "user", name, "subjects", maxHeard,
			"hint", "give it a role for all stores (--store '*'), or several users a part each")
	}
	return user
}

// maxHeard bounds the subjects that are listed explicitly for a user with patterns.
const maxHeard = configsvc.MaxCovered

// permissions returns what the NATS server enforces: where a user may subscribe. Which requests a user may
// send is checked on admission, since only there can the user get an error reply; see Asker.Authorize.
//
// Publishing needs no permissions, because only requests leave the user's account. The server reads publish
// permissions without a lock, so a request that arrived while they change could be lost.
func (l *login) permissions(grants []api.Grant, stores []string) *natsd.Permissions {
	subjects := api.Subjects{Prefix: l.prefix}
	p := &natsd.Permissions{Subscribe: &natsd.SubjectPermission{}}
	for _, prefix := range l.inboxes {
		if prefix != ImportedInbox {
			p.Subscribe.Allow = append(p.Subscribe.Allow, prefix+">")
		}
	}
	heard, deny := subjects.Listens(grants, stores)
	p.Subscribe.Allow, p.Subscribe.Deny = append(p.Subscribe.Allow, heard[:min(len(heard), maxHeard)]...), deny
	// Denied subjects stay denied even though they are also allowed. They are added because a user's leaf
	// server subscribes to es.> only if a part of that is allowed by name, and not by a pattern.
	p.Subscribe.Allow = append(p.Subscribe.Allow, deny...)
	return p
}
