package cli

import (
	"context"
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
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/sink"
)

// explained is an error from the cluster, reworded for the command line.
type explained struct {
	error
	as *api.Error
}

func (x explained) Unwrap() error { return x.error }

// As makes errors.As find the reworded error instead of the original.
func (x explained) As(target any) bool {
	known, ok := target.(**api.Error)
	if ok {
		*known = x.as
	}
	return ok
}

// explain rewords the error for a person who typed a command. The cluster's errors are written for programs
// and refer to subjects and fields.
func (e *env) explain(ctx *kong.Context, err error) error {
	var known *api.Error
	if !errors.As(err, &known) {
		if command := commandOf(ctx); !strings.HasPrefix(command, "view ") && command != "feed" && command != "health" {
			// The excluded commands also wait for other servers, or for a single node.
			err = explainSilence(err)
		}
		return e.explainOther(err)
	}
	store, name := argument(ctx, "store"), argument(ctx, "name")
	if store == "" && strings.HasPrefix(commandOf(ctx), "store ") {
		store = name
	}
	words := inWords(known, store, name, ctx.Flags())
	if errors.Is(known, api.ErrForbidden) {
		words = sink.WhatIsMissing(known.Description)
	}
	if known.Description == api.ErrOutcomeUnknown.Description && commandOf(ctx) != "append" &&
		commandOf(ctx) != "import" {
		// The original text refers to event ids.
		words = "there was no answer in time, so the change may or may not take effect; " +
			"check its result before you repeat it"
	}
	if e.client != nil {
		switch {
		case store == "":
		case strings.HasPrefix(commandOf(ctx), "store erase"):
			// Suggest no similar name for an erasure: it would be another tenant's store.
		case errors.Is(known, api.ErrStoreNotFound), errors.Is(known, api.ErrConfigNotFound):
			if e.wasErased(store) {
				words = "store " + store + " was erased"
			} else if meant := e.suggest(e.stores, store); meant != "" {
				words = "there is no store " + store + meant
			} else if command := commandOf(ctx); command == "backup" || command == "export" {
				// Do not advise creating an empty store.
				words = "there is no store " + store + "; quorate store list shows the stores"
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

// checkStore rejects an invalid store name before any request is sent.
func checkStore(ctx *kong.Context) error {
	name := argument(ctx, "store")
	if name == "" && strings.HasPrefix(commandOf(ctx), "store ") {
		name = argument(ctx, "name")
	}
	if name == "" || name == api.ConfigStore || name == api.ClusterStore {
		// The cluster's reply explains these reserved names.
		return nil
	}
	check, more := api.CheckStoreName, ""
	if takesPattern(ctx) && api.IsPattern(name) {
		check = api.CheckPattern
	} else if takesPattern(ctx) {
		more = ", and * in a pattern"
	}
	if err := check(name); err != nil {
		return err.With("%s%s", err.Description, more)
	}
	return nil
}

// explainSilence adds an explanation to the error of a request that timed out.
func explainSilence(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) || errors.As(err, new(*api.Error)) ||
		errors.Is(err, nats.ErrNoResponders) {
		return err
	}
	// unwrap, so that both remarks are printed in one pair of brackets.
	if remarked, has := errors.AsType[*remark](err); has {
		err = remarked
	}
	return remarkf(err, "the cluster has not answered within --timeout and may have no majority; "+
		"quorate cluster info shows which nodes are up")
}

// explainOther is like explain, for an error that is not a reply from the cluster.
func (e *env) explainOther(err error) error {
	if _, ok := errors.AsType[usageError](err); ok {
		return usageError{errors.New(documents.ReplaceAllStringFunc(err.Error(), documentURL))}
	}
	if e.client == nil || !errors.Is(err, nats.ErrNoResponders) {
		return err
	}
	ours := e.client.Subjects().Prefix
	said := fmt.Errorf("there is a NATS server at %s, and no Quorate node answers there: is this a Quorate cluster, "+
		"and is it up? If it is still forming, quorate health shows what it is waiting for", e.target)
	if real := prefixOf(e.client.Conn()); real != "" && real != ours {
		said = otherPrefix(real, ours)
	}
	if remarked, ok := errors.AsType[*remark](err); ok { // keep the remark on progress and on how to resume
		return remarkf(said, "%s", remarked.words)
	}
	return said
}

// argument returns the value of the named positional argument.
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

// advice lists replacements for the last clause of an error, where the cluster recommends a NATS subject and
// the command line recommends a command. A row matches on the error's code and the subject, so the cluster's
// wording may change. NAME stands for the name after the subject's verb, and STORE for the command's store.
var advice = []struct {
	err               *api.Error
	subject, sentence string
}{
	{api.ErrStoreNotFound, "config.write.put.", "; create it: quorate store create NAME"},
	{api.ErrConfigNotFound, "config.write.put.", "; create it with quorate store create NAME"},
	{api.ErrSubscriptionNotFound, "write.subscription.create.",
		"; create it with quorate subscription create STORE NAME"},
	{api.ErrSubscriptionExists, "subscription.update",
		"; choose another name, or change it with quorate subscription update"},
	{api.ErrSnapshotNotFound, "write.snapshot.", "; keep one with quorate snapshot put STORE NAME"},
	{api.ErrRestoring, "read.info",
		"; ask quorate store info STORE how far it is, or delete the store if it was given up"},
	{api.ErrOutcomeUnknown, "cluster.read.leaders", "; check quorate cluster leaders before you transfer again"},
	{api.ErrNotLeader, "cluster.read.leaders", "; check quorate cluster leaders and try again"},
	{api.ErrBadName, "write.append.", "; give every event its stream"},
	{api.ErrBadName, "write.subscription.fetch.", ""},
}

var (
	documents = regexp.MustCompile(`\b(?:subjects|README|ARCHITECTURE|CHANGELOG|docs/[a-z/-]+)\.md\b`)
	numbers   = regexp.MustCompile(`\b\d+\b`)
	// fieldNames matches names such as ack_wait_ms at the start of a text, names such as
	// options.limits.max_bytes anywhere, and two fields that the cluster's advice mentions.
	fieldNames = regexp.MustCompile(
		`^[a-z]+(?:_[a-z]+)+\b|\b(?:options\.limits|options|config)\.[a-z_]+|\b(?:from_end|later_ms)\b`,
	)
)

// inWords rewords an error from the cluster, replacing subjects, fields and files with commands, flags and URLs.
func inWords(err *api.Error, store, name string, flags []*kong.Flag) string {
	text := strings.NewReplacer("<store>", store, "<name>", name).Replace(withAdvice(err, store))
	text = strings.TrimPrefix(text, "events[0]: ")
	return documents.ReplaceAllStringFunc(withFlags(text, flags), documentURL)
}

// withAdvice returns the description with our advice in place of the cluster's.
func withAdvice(err *api.Error, store string) string {
	last := strings.LastIndex(err.Description, "; ")
	for _, a := range advice {
		if _, after, found := strings.Cut(err.Description[last+1:], a.subject); found &&
			last > 0 && errors.Is(err, a.err) {
			name, _, _ := strings.Cut(after, " ")
			return err.Description[:last] + strings.NewReplacer("STORE", store, "NAME", name).Replace(a.sentence)
		}
	}
	return err.Description
}

// withFlags replaces field names with the flags that set them. If the text begins with a field in
// milliseconds, its numbers are formatted as durations.
func withFlags(text string, flags []*kong.Flag) string {
	millis := false
	named := fieldNames.ReplaceAllStringFunc(text, func(field string) string {
		name, ms := strings.CutSuffix(strings.ReplaceAll(field[strings.LastIndexByte(field, '.')+1:], "_", "-"), "-ms")
		if name == "later" {
			name = "postpone"
		}
		if !slices.ContainsFunc(flags, func(f *kong.Flag) bool { return f.Name == name }) {
			return field
		}
		millis = millis || ms && strings.HasPrefix(text, field) && !strings.Contains(field, ".")
		return "--" + name
	})
	if !millis {
		return named
	}
	return numbers.ReplaceAllStringFunc(named, func(ms string) string {
		n, _ := strconv.Atoi(ms)
		return shell.Days(time.Duration(n) * time.Millisecond)
	})
}
