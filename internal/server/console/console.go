package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/internal/base/hosts"
	"github.com/quorate/quorate/internal/base/secrets"
)

// Path is where a node serves the console.
const Path = "/console/"

// Login opens a connection with one visitor's rights. It returns nats.ErrAuthorization once the visitor has
// lost access.
type Login func() (*nats.Conn, error)

// Node is what the console needs of its node. The other methods are called only while it serves.
type Node interface {
	Serves() bool
	AuthRequired() bool
	// Anonymous is the Login of a client without credentials.
	Anonymous() (*nats.Conn, error)
	// SignIn returns the user of a token, or of a ticket, which it uses up. login is nil if there is no such
	// user.
	SignIn(ctx context.Context, token, ticket string) (user string, login Login)
}

// Config is what a console needs.
type Config struct {
	Node         Node
	Name, Prefix string                   // the node's name, and the subject prefix
	Hosts        hosts.Open               // host names, besides loopback, at which it answers without users
	Secured      func(*http.Request) bool // whether a request came with TLS
	TraceURL     TraceURL
}

const (
	pageSize   = 50
	maxRequest = 16 << 10 // limit in bytes for a URL's query, and for a form
	pageWait   = 30 * time.Second
)

// The console's budgets. Each is divided among stores, see budget.Shares.
const (
	maxVisits = 32 // pages that are built at once; others wait
	maxLists  = 4  // lists of subscriptions that are read at once; one may have several megabytes
	// maxUnsent bounds the bytes of pages and downloads that browsers have not received yet.
	maxUnsent = 64 << 20
)

type console struct {
	Config
	sessions *secrets.Table[Login]
	notes    *secrets.Table[string] // messages about the results of actions, kept until the next page shows them

	visits, lists, unsent *budget.Shares
}

// page loads a page, and returns the input of its template.
type page func(*visit) (any, error)

// errAnswered means that a page has already written its own response.
var errAnswered = errors.New("answered")

// New returns the handler of all addresses under Path. It starts nothing.
func New(cfg Config) http.Handler {
	c := &console{
		Config: cfg, visits: budget.NewShares(maxVisits), lists: budget.NewShares(maxLists),
		unsent: budget.NewShares(maxUnsent), sessions: secrets.NewTable[Login](sessionLife, sessionsPerUser),
		notes: secrets.NewTable[string](time.Minute, sessionsPerUser),
	}
	mux := http.NewServeMux()
	for name, p := range map[string]page{
		"events": eventsPage, "event": eventPage, "download": download, "streams": streamsPage, "stream": streamPage,
		"subscriptions": subscriptionsPage, "subscription": subscriptionPage, "activity": activityPage,
		"nodes": nodesPage, "action": actionPage, "types": typesPage,
	} {
		mux.Handle("GET "+Path+name, c.serve(name, p))
	}
	mux.Handle("GET "+Path+"{$}", c.serve("stores", storesPage))
	mux.Handle("POST "+Path+"action", c.serve("action", act))
	mux.HandleFunc("GET "+Path+"sign-in", c.signIn)
	mux.HandleFunc("POST "+Path+"sign-in", c.signIn)
	mux.HandleFunc("POST "+Path+"sign-out", c.signOut)
	return c.admit(http.NewCrossOriginProtection().Handler(mux))
}

// visit is one request of a visitor. Templates read its exported parts.
type visit struct {
	console *console
	w       http.ResponseWriter
	r       *http.Request
	ctx     context.Context
	client  *client.Client
	who     *api.WhoamiResponse // nil if the visitor was not let in
	// One of the maxVisits slots, held from the page's first request until the answer is ready.
	turn *budget.Turn

	Node, Page, Title, Note string
	Now                     time.Time
	Every                   int // seconds after which a live page is reloaded; 0 if it is not live
	Data                    any

	// For pages about a store.
	Store   string
	Info    *api.StoreInfoResponse // nil if not known
	Stale   bool                   // no leader has confirmed that this node's replica is up to date
	store   *client.Store
	options api.ReadOptions
}

func (c *console) newVisit(w http.ResponseWriter, r *http.Request, name string) *visit {
	return &visit{console: c, w: w, r: r, ctx: r.Context(), Node: c.Name, Page: name, Now: time.Now().UTC()}
}

func (c *console) serve(name string, p page) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v := c.newVisit(w, r, name)
		v.turn = c.visits.Turn(v.Param("store"), 1, pageWait/2)
		defer v.turn.Yield()
		err := v.load(p)
		switch data, isFile := v.Data.(file); {
		case errors.Is(err, errAnswered):
		case errors.Is(err, nats.ErrAuthorization):
			v.askToSignIn()
		case err != nil:
			v.fail(err)
		case isFile:
			v.send(http.StatusOK, data)
		default:
			v.Note, _ = c.notes.Take(v.Param("note"), v.Now)
			v.render(http.StatusOK, name)
		}
	}
}

// load connects as the visitor only while the page loads. So a revoked right takes effect with the next page,
// and an open tab holds no connection.
func (v *visit) load(p page) error {
	var cancel context.CancelFunc
	v.ctx, cancel = context.WithTimeout(v.ctx, pageWait)
	defer cancel()
	if err := v.turn.Take(v.ctx); err != nil {
		return err
	}
	nc, err := v.connect()
	if err != nil {
		return err
	}
	defer nc.Close()
	v.client = client.New(nc, client.WithPrefix(v.console.Prefix))
	if v.who, err = v.client.Whoami(v.ctx); err == nil {
		v.Data, err = p(v)
	}
	return err
}

// electionWait is how long a page waits for a store without a leader, before it shows what a
// replica has. A leader that is only slow gets half of the page's time.
const electionWait = 2 * time.Second

func (v *visit) awaitInfo() (*api.StoreInfoResponse, error) {
	ctx, cancel := context.WithTimeout(v.ctx, electionWait)
	defer cancel()
	info, err := v.store.Info(ctx)
	if !errors.Is(err, context.DeadlineExceeded) {
		return info, err
	}
	if own, failed := v.store.LocalInfo(v.ctx); failed != nil || own.Leader == "" {
		return nil, cmp.Or(failed, err)
	}
	ctx, cancel = context.WithTimeout(v.ctx, pageWait/2)
	defer cancel()
	return v.store.Info(ctx)
}

// openStore prepares a page about the store that the URL names.
func (v *visit) openStore() error {
	name := v.Param("store")
	if err := api.CheckStoreName(name); err != nil {
		return err
	}
	v.Store, v.store, v.options = name, v.client.Store(name), api.ReadOptions{Consistency: api.Local}
	if !v.May(name, "read.info") { // skip the info; the cluster checks the rights for the page's own request
		return nil
	}
	info, err := v.awaitInfo()
	switch {
	case err == nil:
		v.Info, v.options.MinPosition = info, info.LastPosition
	case errors.Is(err, context.DeadlineExceeded):
		v.Stale = true
	case errors.Is(err, api.ErrStoreNotFound):
		v.Store = ""
		return api.ErrStoreNotFound.With("there is no store %s", name)
	default:
		return err
	}
	// The browser's page is up to date; see console.js.
	if v.Info != nil && v.r.Header.Get("Quorate-Seen") == strconv.FormatUint(info.LastPosition, 10) {
		v.w.WriteHeader(http.StatusNoContent)
		return errAnswered
	}
	return nil
}

// subscriptions lists the subscriptions of the page's store.
func (v *visit) subscriptions() ([]api.SubscriptionInfo, error) {
	turn := v.console.lists.Turn(v.Store, 1, 0)
	if err := turn.Take(v.ctx); err != nil {
		return nil, err
	}
	defer turn.Yield()
	return v.store.Subscriptions(v.ctx)
}

// Param returns a parameter of the URL or the form.
func (v *visit) Param(name string) string { return v.r.Form.Get(name) }

// number returns a Param that is a number, or nil if it is absent.
func (v *visit) number(name string) (*uint64, error) {
	if v.Param(name) == "" {
		return nil, nil
	}
	n, err := strconv.ParseUint(v.Param(name), 10, 64)
	if err != nil {
		return nil, api.ErrBadRequest.With("in the address, %s is %.40q; it needs a whole number", name, v.Param(name))
	}
	return &n, nil
}

// To returns the address of another page about the same store.
func (v *visit) To(page string, pairs ...any) string {
	return address(page, append([]any{"store", v.Store}, pairs...)...)
}

// Here returns the URL of this page with some parameters changed. Parameters with empty values are removed.
func (v *visit) Here(pairs ...any) string {
	values := v.r.URL.Query()
	values.Del("note")
	for i := 0; i < len(pairs); i += 2 {
		values.Del(plain(pairs[i]))
		if plain(pairs[i+1]) != "" {
			values.Set(plain(pairs[i]), plain(pairs[i+1]))
		}
	}
	return "?" + values.Encode()
}

// address returns the URL of a page, from pairs of names and values. Empty values are left out.
func address(page string, pairs ...any) string {
	sign := "?"
	for i := 0; i < len(pairs); i += 2 {
		if value := plain(pairs[i+1]); value != "" {
			page, sign = page+sign+plain(pairs[i])+"="+url.QueryEscape(value), "&"
		}
	}
	return page
}

// redirect redirects to a relative URL. http.Redirect would make it absolute.
func (v *visit) redirect(to string) {
	v.w.Header().Set("Location", to)
	v.w.WriteHeader(http.StatusSeeOther)
}
