package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/shell"
)

type authCmd struct {
	Init    authInitCmd    `cmd:"" help:"Create the key of a cluster's first admin. Needs no cluster."`
	Secret  authSecretCmd  `cmd:"" help:"Create the secret that a cluster's nodes share, for --cluster-secret. Needs no cluster."`
	Add     authAddCmd     `cmd:"" help:"Add a user, and write its credentials."`
	Grant   authGrantCmd   `cmd:"" help:"Give a user another role, or other stores."`
	Remove  authRemoveCmd  `cmd:"" help:"Remove a user, and close its connections."`
	Rotate  authRotateCmd  `cmd:"" help:"Give a user an additional key, or replace the old one."`
	Sign    authSignCmd    `cmd:"" help:"Print a signed token for the HTTP API, for testing. Needs no cluster."`
	List    authListCmd    `cmd:"" help:"List users and what they may do."`
	Require authRequireCmd `cmd:"" help:"Require a user of every client."`
	Whoami  authWhoamiCmd  `cmd:"" help:"Show your user and its roles."`
}

// BeforeReset runs before kong reads the environment. QUORATE_TOKEN sets the flag --token only if its value
// is a boolean. Any other value is an application's token, which must not appear in an error message.
func (*authCmd) BeforeReset(ctx *kong.Context) error {
	for _, f := range ctx.Flags() {
		if _, err := shell.ParseBool(shell.Unquoted(os.Getenv(variableOf(f.Name)))); f.Name == "token" && err != nil {
			f.Envs, f.Tag.Envs = nil, nil
		}
	}
	return nil
}

type authInitCmd struct {
	Out string `help:"File for the key, which is secret." default:"admin.creds" placeholder:"FILE"`
}

func (c *authInitCmd) Run(e *env) error {
	if isClosed(e.stdout) {
		return errors.New("the public key is printed, and standard output is closed")
	}
	s, err := newCredentials(api.AdminUser, c.Out)
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintln(e.stdout, s.public); err != nil {
		s.discard()
		return fmt.Errorf("the public key cannot be printed, so no key is created: %w", err)
	}
	fmt.Fprintf(e.stderr, "the admin's credentials are in %s: keep that file safe, and do not share it\n"+
		"start every node with --admin and the public key that is printed\n", c.Out)
	return nil
}

type authSecretCmd struct {
	Out string `help:"File for the secret. Default: it is printed." placeholder:"FILE"`
}

func (c *authSecretCmd) Run(e *env) error {
	s, err := nodetls.NewSecret()
	if err != nil {
		return err
	}
	if c.Out == "" {
		if isClosed(e.stdout) {
			return errors.New("the secret is printed, and standard output is closed; --out FILE writes it to a file")
		}
		_, err := fmt.Fprintln(e.stdout, s)
		return err
	}
	if err := writeSecret(c.Out, []byte(s+"\n")); err != nil {
		return err
	}
	fmt.Fprintf(e.stderr, "the secret is in %s: copy it to every node, and start them with --cluster-secret\n", c.Out)
	return nil
}

// grantFlags specify what a user may do.
type grantFlags struct {
	Role  string   `help:"reader, writer, consumer, backup, admin or provisioner of stores; monitor or cluster-admin." type:"name" placeholder:"ROLE"`
	Store []string `help:"A store, or a pattern such as 'tenant-*'; repeat for more, or separate them by commas." type:"name" placeholder:"STORE"`
}

func (f *grantFlags) grant() (api.Grant, error) {
	g := api.Grant{Role: api.Role(f.Role), Stores: f.Store}
	if err := g.Check(); err != nil {
		return g, usagef("--role, --store: %s", err.Description)
	}
	return g, nil
}

type authAddCmd struct {
	clientFlags
	Name string `arg:"" help:"1 to 64 of A-Z a-z 0-9 _ -"`
	grantFlags
	Key         string `help:"An existing public key, which begins with U. Default: a new key pair is generated locally." type:"name" placeholder:"KEY" xor:"proof"`
	AccountKey  string `help:"The public key of a NATS account, which begins with A. Any credentials that it has signed, as with nsc, log in as this user." type:"name" placeholder:"KEY" xor:"proof"`
	Certificate string `help:"A name in the user's TLS certificate, for nodes with --tls-client-ca." type:"name" placeholder:"NAME" xor:"proof"`
	Token       bool   `help:"Print a token instead of creating a key, for HTTP and for clients that support only user and password." xor:"proof"`
	signerFlags
	Out string `help:"File for the credentials. Default: NAME.creds." placeholder:"FILE"`
}

func (c *authAddCmd) Run(e *env) error {
	g, err := c.grant()
	if err != nil {
		return err
	}
	known := c.Key + c.AccountKey + c.Certificate // at most one is given
	if known != "" && c.Out != "" {
		return usagef("--out is for a new key, and this user has another way to log in")
	}
	if err := c.signerFlags.check(c.Out); err != nil {
		return err
	}
	absent := client.NoStream
	put := api.UserPutRequest{Grants: []api.Grant{g}, ExpectedVersion: &absent}
	if c.signs() {
		return c.with(e, func(ctx context.Context, cl *client.Client) error {
			return c.explainExists(c.put(ctx, e, &c.clientFlags, cl, c.Name, c.Out, nil, put))
		})
	}
	made := &secret{public: known}
	if known == "" {
		if c.Out == "" {
			c.Out = c.Name + ".creds"
		}
		if made, err = makeSecret(c.Name, c.Out, c.Token); err != nil {
			return err
		}
	}
	switch {
	case c.Certificate != "":
		put.Certificates = []string{c.Certificate}
	case made.token != "":
		put.Tokens = []string{made.public}
	default:
		put.Keys = []string{made.public}
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.PutUser(ctx, c.Name, put)
		if err != nil {
			return unsaved(c.explainExists(err), made)
		}
		return made.unshown(c.Name, c.print(e, made.with(res), func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "user %s is %s\n", c.Name, inGrants([]api.Grant{g}))
			if known == "" {
				fmt.Fprintln(w, made.hint(c.Name))
			}
			if c.AccountKey == "" {
				return
			}
			if who, err := cl.Whoami(ctx); err != nil || !who.Required {
				fmt.Fprintln(w, "a node that was started before there were users does not take such credentials: "+
					"restart the nodes, one after the other, before quorate auth require")
			}
		}))
	})
}

func (c *authAddCmd) explainExists(err error) error {
	if errors.Is(err, api.ErrWrongVersion) {
		return fmt.Errorf("user %s exists; quorate auth grant gives it other roles, "+
			"and quorate auth rotate another key", c.Name)
	}
	return err
}

func makeSecret(user, file string, token bool) (*secret, error) {
	if token {
		return newToken()
	}
	return newCredentials(user, file)
}

// unsaved discards a secret that the cluster did not store. If the outcome is unknown, the file is kept.
func unsaved(err error, made *secret) error {
	if errors.Is(err, client.ErrOutcomeUnknown) {
		return remarkf(err, "quorate auth list shows whether it was done; the credentials are kept")
	}
	made.discard()
	return err
}

type authGrantCmd struct {
	clientFlags
	Name string `arg:"" help:"The user's name."`
	grantFlags
	Only bool `help:"Remove all other roles of the user."`
}

func (c *authGrantCmd) Run(e *env) error {
	g, err := c.grant()
	if err != nil {
		return err
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		user, err := userNamed(ctx, cl, c.Name)
		if err != nil {
			return err
		}
		version, grants := int64(user.Version), []api.Grant{g}
		if !c.Only {
			grants = added(user.Grants, g)
		}
		res, err := cl.PutUser(ctx, c.Name, api.UserPutRequest{Grants: grants, ExpectedVersion: &version})
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "user %s is %s\n", c.Name, inGrants(grants))
		})
	})
}

// added adds g to grants. If a grant with the same role exists, g's stores are merged into it.
func added(grants []api.Grant, g api.Grant) []api.Grant {
	for i := range grants {
		if grants[i].Role != g.Role {
			continue
		}
		for _, s := range g.Stores {
			if !slices.Contains(grants[i].Stores, s) {
				grants[i].Stores = append(grants[i].Stores, s)
			}
		}
		return grants
	}
	return append(grants, g)
}

type authRemoveCmd struct {
	clientFlags
	Name string `arg:"" help:"The user's name."`
}

func (c *authRemoveCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.DeleteUser(ctx, c.Name, api.UserDeleteRequest{})
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "user %s is removed, and its connections are closed\n", c.Name)
		})
	})
}

type authRotateCmd struct {
	clientFlags
	Name    string `arg:"" help:"The user's name."`
	DropOld bool   `help:"Revoke all keys but the newest, and create none. A signer's keys are revoked only after --new-signer."`
	Token   bool   `help:"Print a new token instead of creating a key. The old token stops working at once." xor:"proof"`
	signerFlags
	DropSigner bool   `help:"Remove the user's signer, which revokes all of its tokens." xor:"proof"`
	Out        string `help:"File for the credentials. Default: NAME.creds, or the next that is free." placeholder:"FILE"`
}

func (c *authRotateCmd) Run(e *env) error {
	if (c.DropOld || c.DropSigner) && (c.Token || c.Out != "" || c.signs()) {
		return usagef("--drop-old and --drop-signer create nothing; " +
			"leave out --token, --signer, --new-signer and --out")
	}
	if err := c.signerFlags.check(c.Out); err != nil {
		return err
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		user, err := userNamed(ctx, cl, c.Name)
		if err != nil {
			return err
		}
		version := int64(user.Version)
		put := api.UserPutRequest{ExpectedVersion: &version}
		switch {
		case c.DropOld, c.DropSigner:
			return c.drop(ctx, e, cl, user, put)
		case c.signs():
			return c.put(ctx, e, &c.clientFlags, cl, c.Name, c.Out, user.Signer, put)
		case user.Signer != nil && len(user.Keys)+user.Tokens == 0 && !c.Token && c.Out == "":
			return usagef("user %s has only a signer; give --new-signer or --signer to change its keys, "+
				"or --out FILE to create NATS credentials too", c.Name)
		}
		if c.Out == "" {
			c.Out = freeName(c.Name, "-", ".creds")
		}
		made, err := makeSecret(c.Name, c.Out, c.Token)
		if err != nil {
			return err
		}
		if c.Token {
			put.Tokens = []string{made.public}
		} else {
			put.Keys = append(user.Keys, made.public)
		}
		res, err := cl.PutUser(ctx, c.Name, put)
		if err != nil {
			return unsaved(err, made)
		}
		return made.unshown(c.Name, c.print(e, made.with(res), func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "user %s: %s\n", c.Name, made.hint(c.Name))
			if !c.Token && len(user.Keys) > 0 {
				fmt.Fprintf(w, "its old key works too, until: quorate auth rotate %s --drop-old\n", c.Name)
			}
		}))
	})
}

// drop removes the user's old keys, or its signer.
func (c *authRotateCmd) drop(
	ctx context.Context, e *env, cl *client.Client, user *api.UserRecord, put api.UserPutRequest,
) error {
	signer, done := cmp.Or(user.Signer, &api.Signer{}), "has its newest key only"
	if n := len(user.Keys); c.DropOld && n > 1 {
		put.Keys = user.Keys[n-1:]
	}
	switch n := len(signer.Keys); {
	case c.DropSigner && n == 0:
		return fmt.Errorf("user %s has no signer", c.Name)
	case c.DropSigner:
		put.Signer, done = &api.Signer{}, "has no signer any more, and its signed tokens are revoked"
	case hasOldKeys(signer):
		put.Signer = &api.Signer{Issuer: signer.Issuer, Audience: signer.Audience, Keys: signer.Keys[n-1:]}
	case n > 1 && put.Keys != nil:
		done = fmt.Sprintf("has its newest NATS key only; its signer keeps all %d keys", n)
	case n > 1:
		return fmt.Errorf("user %s has no old key: its signer's %d keys were given together; "+
			"quorate auth rotate %[1]s --signer FILE replaces them", c.Name, n)
	case n == 1 && put.Keys == nil:
		return fmt.Errorf("user %s has no old key; quorate auth rotate %[1]s --new-signer adds a key to its signer, "+
			"and --signer FILE replaces the signer's key", c.Name)
	case put.Keys == nil:
		return fmt.Errorf("user %s has %s, and no old one; quorate auth rotate %[1]s creates another",
			c.Name, english.Count(len(user.Keys), "key"))
	}
	res, err := cl.PutUser(ctx, c.Name, put)
	if err != nil {
		return err
	}
	return c.print(e, res, func(w *tabwriter.Writer) { fmt.Fprintf(w, "user %s %s\n", c.Name, done) })
}

type authListCmd struct{ clientFlags }

func (c *authListCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Users(ctx)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintln(w, "USER\tIS\tKEYS\tTOKENS\tCHANGED\tBY")
			for _, u := range res.Users {
				fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\t%s\n",
					u.User, inGrants(u.Grants), len(u.Keys), u.Tokens, u.Updated.Format(time.DateTime), u.By)
			}
			gap := "\n"
			for _, u := range res.Users {
				if u.Signer != nil {
					fmt.Fprintf(w, "%suser %s has a signer: tokens with %s\n", gap, u.User, inSigner(u.Signer))
					gap = ""
				}
			}
			if !res.Required {
				fmt.Fprintln(w, "\nclients without credentials may do everything, until: quorate auth require")
			}
		})
	})
}

type authRequireCmd struct {
	clientFlags
	Off       bool   `help:"Accept clients without a user again, with full rights."`
	NameUsers string `help:"Whether events record their user in their metadata: on or off. Default: unchanged; initially on." type:"name" placeholder:"on|off"`
}

func (c *authRequireCmd) Run(e *env) error {
	required := !c.Off
	r := api.AuthRequest{Required: &required}
	if c.NameUsers != "" {
		on := c.NameUsers == "on"
		if !on && c.NameUsers != "off" {
			return usagef("--name-users %s: say on or off", c.NameUsers)
		}
		r.NameUsers = &on
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		if required {
			if err := c.stillIn(ctx, cl); err != nil {
				return err
			}
			lost, err := unheard(ctx, cl)
			if err != nil {
				fmt.Fprintf(e.stderr, "it is not known which subscriptions push where no user can hear them: %v\n", err)
			}
			for _, line := range lost {
				fmt.Fprintln(e.stderr, line)
			}
		}
		res, err := cl.SetAuth(ctx, r)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			switch {
			case !res.Required:
				fmt.Fprintln(w, "clients without credentials may do everything")
			case res.NameUsers:
				fmt.Fprintf(w, "clients need a user; events say in metadata %s who has appended them\n",
					api.MetadataUser)
			default:
				fmt.Fprintln(w, "clients need a user; events do not say who has appended them")
			}
		})
	})
}

// stillIn returns an error if requiring users would lock out the caller, which would then not even get the reply.
func (c *authRequireCmd) stillIn(ctx context.Context, cl *client.Client) error {
	me, err := cl.Whoami(ctx)
	if err != nil || me.User != "" {
		return err
	}
	return errors.New("you are not logged in, and would be locked out; connect as a cluster admin, with --creds: " +
		"quorate auth add NAME --role cluster-admin creates one")
}

type authWhoamiCmd struct{ clientFlags }

func (c *authWhoamiCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Whoami(ctx)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			if res.User == "" {
				fmt.Fprintln(w, "no user: this cluster does not require one, and every client may do everything")
				return
			}
			fmt.Fprintf(w, "%s, %s\n", res.User, inGrants(res.Grants))
		})
	})
}

func userNamed(ctx context.Context, cl *client.Client, name string) (*api.UserRecord, error) {
	res, err := cl.UsersPage(ctx, api.UsersRequest{User: name})
	if err != nil {
		return nil, err
	}
	if len(res.Users) > 0 && res.Users[0].User == name {
		return &res.Users[0], nil
	}
	var names []string
	if all, err := cl.Users(ctx); err == nil {
		for _, u := range all.Users {
			names = append(names, u.User)
		}
	}
	return nil, fmt.Errorf("there is no user %s%s", name, shell.DidYouMean(name, names))
}

// inGrants formats grants for display.
func inGrants(grants []api.Grant) string {
	if len(grants) == 0 {
		return "without a role"
	}
	texts := make([]string, len(grants))
	for i, g := range grants {
		texts[i] = string(g.Role)
		if len(g.Stores) > 0 {
			texts[i] += " of " + strings.Join(g.Stores, ", ")
		}
	}
	return strings.Join(texts, "; ")
}
