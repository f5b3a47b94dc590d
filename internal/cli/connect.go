package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// clientFlags are the flags of every command that connects to a cluster.
type clientFlags struct {
	Server   string        `group:"cluster" help:"Address of a node, or several separated by commas. Default: the context that the nats CLI has selected; if none is, nats://127.0.0.1:4222." env:"QUORATE_SERVER,NATS_URL" type:"servers" placeholder:"URL" short:"s"`
	Context  string        `group:"cluster" help:"A saved context of the nats CLI: its name, or a file." env:"QUORATE_CONTEXT,NATS_CONTEXT" type:"name" placeholder:"NAME"`
	Creds    string        `group:"cluster" help:"NATS credentials file." env:"QUORATE_CREDS,NATS_CREDS" type:"existingfile" placeholder:"FILE"`
	User     string        `group:"cluster" help:"Name of a user who has a token; see quorate auth add --token." env:"QUORATE_USER,NATS_USER" type:"name" placeholder:"NAME"`
	Password string        `group:"cluster" help:"The user's token." env:"QUORATE_PASSWORD,NATS_PASSWORD" type:"name" placeholder:"TOKEN"`
	TLSCA    string        `group:"cluster" name:"tlsca" help:"File with the CA certificates to trust." env:"QUORATE_TLSCA,NATS_CA" type:"existingfile" placeholder:"FILE"`
	TLSCert  string        `group:"cluster" name:"tlscert" help:"Client certificate." env:"QUORATE_TLSCERT,NATS_CERT" type:"existingfile" placeholder:"FILE"`
	TLSKey   string        `group:"cluster" name:"tlskey" help:"Key of the client certificate." env:"QUORATE_TLSKEY,NATS_KEY" type:"existingfile" placeholder:"FILE"`
	Prefix   string        `group:"cluster" help:"The cluster's subject prefix, as given to its nodes; not the name of a stream. Also --subject-prefix." aliases:"subject-prefix" type:"name" default:"es"`
	Timeout  time.Duration `group:"cluster" help:"How long to retry a request. For backup, restore, import and --follow, it applies only to the first request." default:"15s"`
	JSON     bool          `group:"cluster" name:"json" help:"Print JSON."`

	userFromEnv bool // User comes from a variable, which may be meant for another system
}

// AfterApply chooses between --server and --context by the usual precedence: a flag overrides a variable, and
// a variable overrides the file. If both have the same precedence, the address comes from --server and the
// rest from the context, as in the nats CLI. The precedence also decides between --creds and --user, but only
// one of these is ever used.
func (f *clientFlags) AfterApply(ctx *kong.Context) error {
	far := map[string]int{}
	for _, flag := range ctx.Flags() {
		if isCommon(flag) {
			switch from := origin(ctx, flag); {
			case strings.HasPrefix(from, "the variable"):
				far[flag.Name] = 1
			case from != "":
				far[flag.Name] = 2
			}
		}
	}
	if f.Server != "" && f.Context != "" {
		switch {
		case far["server"] < far["context"]:
			f.Context = ""
		case far["context"] < far["server"]:
			f.Server = ""
		}
	}
	if (f.User == "") != (f.Password == "") {
		if f.User != "" && far["user"] == 0 || f.Password != "" && far["password"] == 0 {
			return errors.New("--user and --password go together")
		}
		f.User, f.Password = "", "" // only one of the two variables is set, so it is meant for another program
	}
	f.userFromEnv = f.User != "" && far["user"] > 0
	if f.Creds != "" && f.User != "" {
		if far["creds"] <= far["user"] {
			f.User, f.Password = "", ""
		} else {
			f.Creds = ""
		}
	}
	return nil
}

// with connects and runs fn within the time limit.
func (f *clientFlags) with(e *env, fn func(ctx context.Context, c *client.Client) error) error {
	c, done, err := f.connect(e)
	if err != nil {
		return err
	}
	defer done()
	ctx, cancel := context.WithTimeout(e.ctx, f.Timeout)
	defer cancel()
	return fn(ctx, c)
}

// answers checks, within the time limit, that a store can be read. The caller's main work has no time limit,
// since it depends on the number of events, and the client retries forever.
func (f *clientFlags) answers(e *env, s *client.Store) (*api.StoreInfoResponse, error) {
	ctx, cancel := context.WithTimeout(e.ctx, f.Timeout)
	defer cancel()
	return s.Info(ctx)
}

// unanswered is the error that patiently yields when a read times out. It matches nats.ErrNoResponders if its
// cause does, but never context.Canceled, because the user did not interrupt the read.
type unanswered struct {
	limit time.Duration
	last  error
}

func (u unanswered) Error() string { return fmt.Sprintf("no answer within %v: %v", u.limit, u.last) }

func (u unanswered) Is(target error) bool {
	return target == nats.ErrNoResponders && errors.Is(u.last, target)
}

// patiently yields the items of read, and gives up if the limit passes without progress. Progress is either
// an item or an empty reply, which read signals by calling answered. The time that the caller spends on an
// item does not count, since a pager may block indefinitely.
func patiently[T any](
	e *env, limit time.Duration, read func(ctx context.Context, answered func()) iter.Seq2[T, error],
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		ctx, cancel := context.WithCancelCause(e.ctx)
		defer cancel(nil)
		timer := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
		defer timer.Stop()
		var mu sync.Mutex // guards waiting
		waiting := true   // true while waiting for an item, false while the caller processes one
		wait := func(now bool) {
			mu.Lock()
			defer mu.Unlock()
			waiting = now
			if now {
				timer.Reset(limit)
			} else {
				timer.Stop()
			}
		}
		answered := func() {
			mu.Lock()
			defer mu.Unlock()
			if waiting {
				timer.Reset(limit)
			}
		}
		for item, err := range read(ctx, answered) {
			wait(false)
			var known *api.Error
			if err != nil && context.Cause(ctx) == context.DeadlineExceeded && !errors.As(err, &known) {
				err = unanswered{limit, err}
			}
			if !yield(item, err) {
				return
			}
			wait(true)
		}
	}
}

// print writes v as JSON with --json, and otherwise calls table to write human-readable output.
func (f *clientFlags) print(e *env, v any, table func(w *tabwriter.Writer)) error {
	if f.JSON {
		return printJSON(e, v)
	}
	w := tabwriter.NewWriter(e.stdout, 0, 0, 2, ' ', 0)
	table(w)
	return w.Flush()
}

func printJSON(e *env, v any) error {
	raw, err := api.Marshal(v) // formats all times uniformly
	if err != nil {
		return err
	}
	var line bytes.Buffer
	if err := json.Compact(&line, raw); err != nil {
		return err
	}
	line.WriteByte('\n')
	_, err = line.WriteTo(e.stdout)
	return err
}
