package main

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/cmd/quorate/internal/shell"
)

// explained is an error of the cluster in the words of the command line.
type explained struct {
	error
	as *api.Error
}

func (x explained) Unwrap() error { return x.error }

// As has errors.As find the explanation instead of what it explains.
func (x explained) As(target any) bool {
	known, ok := target.(**api.Error)
	if ok {
		*known = x.as
	}
	return ok
}

// explain returns the error with what helps somebody who typed a command: the cluster's errors
// speak of subjects and fields, as programs need it.
func (e *env) explain(ctx *kong.Context, err error) error {
	var known *api.Error
	if !errors.As(err, &known) {
		return e.explainOther(err)
	}
	store, name := argument(ctx, "store"), argument(ctx, "name")
	if store == "" && strings.HasPrefix(commandOf(ctx), "store ") {
		store = name
	}
	words := inWords(known.Description, store, name, ctx.Flags())
	if errors.Is(known, api.ErrForbidden) {
		words = whatIsMissing(known.Description)
	}
	if e.client != nil {
		switch {
		case errors.Is(known, api.ErrStoreNotFound), errors.Is(known, api.ErrConfigNotFound):
			if meant := e.suggest(e.stores, store); meant != "" {
				words = "there is no store " + store + meant
			}
		case errors.Is(known, api.ErrSubscriptionNotFound):
			if meant := e.suggest(e.subscriptions(store), name); meant != "" {
				words = "store " + store + " has no subscription " + name + meant
			}
		}
	}
	if words == known.Description {
		return err
	}
	return explained{err, known.With("%s", words)}
}

// mayNot is how the cluster refuses what a user may not do.
var mayNot = regexp.MustCompile(`^user (\S+) may not ask (?:(config|cluster)\.)?(\w+)\.([\w.]+)(?: (?:about|of store) (\S+))?;`)

// whatIsMissing says of a refusal which role the user needs, and how it gets it.
func whatIsMissing(refusal string) string {
	m := mayNot.FindStringSubmatch(refusal)
	if m == nil {
		return refusal
	}
	user, store := m[1], m[5]
	subject := api.Subject{Store: cmp.Or(m[2], store), Class: m[3], Verb: m[4]}
	verb, known := api.FindVerb(subject)
	role := api.ClusterAdmin
	for _, r := range api.AllRoles() {
		if known && verb.Roles.Has(r) {
			role = r
			break
		}
	}
	of, grant := "", "quorate auth grant "+user+" --role "+string(role)
	if role.OfStores() && store != "" {
		of, grant = " of store "+store, grant+" --store "+store
	}
	return fmt.Sprintf("user %s may not do this: it takes the role %s%s; a cluster admin gives it with: %s", user, role, of, grant)
}

// checkStore refuses what cannot be a store's name before anything is asked.
func checkStore(ctx *kong.Context) error {
	name := argument(ctx, "store")
	if name == "" && strings.HasPrefix(commandOf(ctx), "store ") {
		name = argument(ctx, "name")
	}
	if name == "" || name == api.ConfigStore || name == api.ClusterStore { // whoever is asked says what those are
		return nil
	}
	if err := api.CheckStoreName(name); err != nil {
		return err
	}
	return nil
}

// explainOther does the same for an error that is no answer of the cluster.
func (e *env) explainOther(err error) error {
	var usage usageError
	if errors.As(err, &usage) {
		return usageError{errors.New(documents.ReplaceAllStringFunc(err.Error(), documentURL))}
	}
	if e.client == nil || !strings.Contains(err.Error(), nats.ErrNoResponders.Error()) { // patiently keeps the text only
		return err
	}
	ours := e.client.Subjects().Prefix
	said := fmt.Errorf("there is a NATS server at %s, and no Quorate node answers there: is this a Quorate cluster, and is it up?", e.target)
	if real := prefixOf(e.client.Conn()); real != "" && real != ours {
		said = otherPrefix(real, ours)
	}
	var beside *remark
	if errors.As(err, &beside) { // how far it is, and how to go on
		return remarkf(said, "%s", beside.words)
	}
	return said
}

// argument returns what was given as the argument of that name.
func argument(ctx *kong.Context, name string) string {
	for _, p := range ctx.Path {
		if p.Positional != nil && p.Positional.Name == name {
			if text, ok := p.Positional.Target.Interface().(string); ok {
				return text
			}
		}
	}
	return ""
}

// What the cluster says, and what does the same here. $1 is the name behind the verb, STORE the
// store that the command is about.
var inCommands = []struct {
	subject *regexp.Regexp
	command string
}{
	{regexp.MustCompile(`; put it behind the verb, as in [\w.-]+`), ""},
	{regexp.MustCompile(`, or name one stream behind the verb, as in [\w.-]+`), ""},
	{regexp.MustCompile(`(?:nats req |a request to )?(?:[\w-]+\.)?config\.write\.put\.([^\s;,)]+)(?: '')?`), "quorate store create $1"},
	{regexp.MustCompile(`(?:[\w-]+\.(?:[\w-]+|<store>)\.)?write\.subscription\.create\.([^\s;,)]+)`), "quorate subscription create STORE $1"},
	{regexp.MustCompile(`(?:[\w-]+\.(?:[\w-]+|<store>)\.)?write\.snapshot\.([^\s;,)]+)`), "quorate snapshot put STORE $1"},
	{regexp.MustCompile(`(?:[\w-]+\.)?cluster\.read\.leaders`), "quorate cluster leaders"},
	{regexp.MustCompile(`(?:^|\b)ask read\.info\b`), "ask quorate store info STORE"},
}

var (
	documents = regexp.MustCompile(`\b(?:subjects|README|ARCHITECTURE|CHANGELOG|docs/[a-z]+)\.md\b`)
	goTypes   = regexp.MustCompile(`"(?:[A-Z]\w*\.)+([a-z]\w*(?:\.\w+)*)"`) // field "NewEvent.id"
	leading   = regexp.MustCompile(`^[a-z]+(?:_[a-z]+)+\b`)                 // ack_wait_ms 5 is out of range
	numbers   = regexp.MustCompile(`\b\d+\b`)
	ofRecords = regexp.MustCompile(`\b(?:options\.limits|options|config)\.([a-z_]+)`) // options.limits.max_bytes
)

// inWords has a sentence of the cluster name commands, flags and places to read instead of
// subjects, fields and files.
func inWords(text, store, name string, flags []*kong.Flag) string {
	for _, c := range inCommands {
		text = c.subject.ReplaceAllString(text, strings.ReplaceAll(c.command, "STORE", strings.ReplaceAll(store, "$", "$$")))
	}
	text = strings.ReplaceAll(strings.ReplaceAll(text, "<store>", store), "<name>", name)
	text = goTypes.ReplaceAllString(text, `"$1"`)
	text = strings.TrimPrefix(text, "events[0]: ")
	asFlag := func(field string) string {
		name := strings.TrimSuffix(strings.ReplaceAll(field[strings.LastIndexByte(field, '.')+1:], "_", "-"), "-ms")
		if slices.ContainsFunc(flags, func(f *kong.Flag) bool { return f.Name == name }) {
			return "--" + name
		}
		return field
	}
	text = ofRecords.ReplaceAllStringFunc(text, asFlag)
	if field := leading.FindString(text); field != "" && asFlag(field) != field {
		if strings.HasSuffix(field, "_ms") { // milliseconds there, lengths of time here
			text = numbers.ReplaceAllStringFunc(text, func(ms string) string {
				n, _ := strconv.Atoi(ms)
				return shell.Days(time.Duration(n) * time.Millisecond)
			})
		}
		text = asFlag(field) + text[len(field):]
	}
	return documents.ReplaceAllStringFunc(text, documentURL)
}
