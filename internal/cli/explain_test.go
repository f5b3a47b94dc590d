package cli

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/sink"
)

// TestInWords: errors that the cluster words for programs are reworded in terms of commands and flags.
func TestInWords(t *testing.T) {
	parser, err := newParser(new(commandLine), kong.Bind(&env{}))
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		err                 *api.Error
		command, text, want string
	}{
		{api.ErrStoreNotFound, "append shop s T",
			`there is no store "shop"; create it: nats req es.config.write.put.shop ''`,
			`there is no store "shop"; create it: quorate store create shop`},
		{api.ErrStoreNotFound, "read shop", api.ErrStoreNotFound.Description,
			"no such store; create it: quorate store create shop"},
		{api.ErrStoreNotFound, "read shop", "it is gone; in other words, ask x.config.write.put.shop for it",
			"it is gone; create it: quorate store create shop"},
		{api.ErrSubscriptionNotFound, "subscription info shop mail", api.ErrSubscriptionNotFound.Description,
			"the store has no subscription of that name; create it with quorate subscription create shop mail"},
		{api.ErrSubscriptionNotFound, "subscription info shop mail",
			"store shop has no subscription mail; create it with write.subscription.create.mail",
			"store shop has no subscription mail; create it with quorate subscription create shop mail"},
		{api.ErrSnapshotNotFound, "snapshot get shop s", "stream s has no snapshot; keep one with write.snapshot.s",
			"stream s has no snapshot; keep one with quorate snapshot put shop s"},
		{api.ErrBadRequest, "store create shop", "options.limits.max_bytes is 1; 0 or 1048576 and more",
			"--max-bytes is 1; 0 or 1048576 and more"},
		{api.ErrBadRequest, "subscription create shop mail",
			"ack_wait_ms 3456000000 is out of range; 1 to 86400000, or leave it out for 30000",
			"--ack-wait 40d is out of range; 1ms to 1d, or leave it out for 30s"},
		{api.ErrBadRequest, "subscription nack shop mail 1", (&api.SubscriptionNackRequest{
			Positions: []uint64{1}, LaterMS: api.Delays{8_640_000_000},
		}).Check().Description,
			"--postpone 100d is out of range; 0s to 90d; an event can be postponed again when it is due"},
		{api.ErrBadRequest, "subscription create shop mail",
			"after is 9, and the last position is 2; use from_end to begin with new events",
			"after is 9, and the last position is 2; use --from-end to begin with new events"},
		{api.ErrSubscriptionExists, "subscription create shop mail", api.ErrSubscriptionExists.Description,
			"there is a subscription of that name with another config; " +
				"choose another name, or change it with quorate subscription update"},
		{api.ErrBadRequest, "subscription create shop mail", "max_in_flight 7 is out of range",
			"--max-in-flight 7 is out of range"},
		{api.ErrBadRequest, "append shop s T", "events[0]: event id has 300 bytes; it needs 1 to 256",
			"event id has 300 bytes; it needs 1 to 256"},
		{api.ErrBadRequest, "append shop s T", "unknown field; subjects.md lists the fields",
			"unknown field; https://github.com/quorate/quorate/blob/main/subjects.md lists the fields"},
		{api.ErrSnapshotNotFound, "snapshot get shop s", "stream write.snapshot.s has none at version 3",
			"stream write.snapshot.s has none at version 3"},
		{api.ErrBadName, "import shop -", api.CheckStreamName("").Description,
			"the stream name is missing; give every event its stream"},
		{api.ErrStreamNotFound, "read shop notes.md", "stream notes.md has no events", "stream notes.md has no events"},
	} {
		ctx, err := parser.Parse(strings.Fields(row.command))
		if err != nil {
			t.Fatal(err)
		}
		store, name := argument(ctx, "store"), argument(ctx, "name")
		if store == "" {
			store = name
		}
		if got := inWords(row.err.With("%s", row.text), store, name, ctx.Flags()); got != row.want {
			t.Errorf("%s\n got %s\nwant %s", row.command, got, row.want)
		}
	}
}

// TestWhatIsMissing: a user who lacks a permission learns which role is required, and how to grant it.
func TestWhatIsMissing(t *testing.T) {
	const rest = "; a cluster admin can allow it: quorate auth grant"
	for refusal, want := range map[string]string{
		"read.info of store orders":            "quorate auth grant ann --role reader --store orders",
		"write.append of store orders":         "quorate auth grant ann --role writer --store orders",
		"write.subscription.create of store a": "quorate auth grant ann --role writer --store a",
		"config.write.put about orders":        "quorate auth grant ann --role provisioner --store orders",
		"config.write.txn":                     "quorate auth grant ann --role provisioner --store STORE",
		"config.read.submission about r1":      "quorate auth grant ann --role monitor",
		"config.write.user_put about bob":      "quorate auth grant ann --role cluster-admin",
		"cluster.read.info":                    "quorate auth grant ann --role monitor",
	} {
		if got := sink.WhatIsMissing("user ann may not ask " + refusal + rest); !strings.HasSuffix(got, ": "+want) {
			t.Errorf("%s: %s, wanted %s", refusal, got, want)
		}
	}
	if other := "whoever you are, no"; sink.WhatIsMissing(other) != other {
		t.Error("another refusal is changed")
	}
}

func TestHowMany(t *testing.T) {
	for n, want := range map[int]string{
		0: "0 stores, 0 stores are, 0 stores were",
		1: "1 store, 1 store is, 1 store was, which was there already",
		2: "2 stores, 2 stores are, 2 stores were, 2 of them were there already",
	} {
		if got := english.Count(n, "store") + ", " + english.Are(n, "store") + ", " + english.Were(n, "store") +
			english.Already(n, n); got != want {
			t.Errorf("%d: %s", n, got)
		}
	}
}

func TestMistakesAreNamed(t *testing.T) {
	const secret = " --secret whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	for line, want := range map[string]string{
		"feed shop --to htp://127.0.0.1:1" + secret:                    "--to takes",
		"feed shop --to http://127.0.0.1:1 --max-attempts -5" + secret: "leave it out for 80",
		"store erase shop --incarnation -1":                            "numbered from 1",
	} {
		var said strings.Builder
		code := run(&env{ctx: t.Context(), stdout: io.Discard, stderr: &said},
			append(strings.Fields(line), "-s", "127.0.0.1:1"))
		if code == exitDone || !strings.Contains(said.String(), want) {
			t.Errorf("%s: exit code %d: %s", line, code, &said)
		}
	}
}

// "No responders" does not imply a lost majority: a node without a majority answers no_leader.
func TestNoRespondersIsNoSilence(t *testing.T) {
	if err := explainSilence(errors.Join(nats.ErrNoResponders,
		context.DeadlineExceeded)); strings.Contains(err.Error(), "majority") {
		t.Error(err)
	}
}

func TestSilenceIsExplained(t *testing.T) {
	parser, err := newParser(new(commandLine), kong.Bind(&env{}))
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		command string
		err     error
		want    string
	}{
		{"backup --all dir", context.DeadlineExceeded, "no majority"},
		{"store erase shop", errors.Join(remarkf(context.DeadlineExceeded, "nothing was erased")),
			"nothing was erased; the cluster has not answered"},
		{"store create shop", api.ErrOutcomeUnknown, "check its result"},
		{"append shop s T", api.ErrOutcomeUnknown, "event ids"},
	} {
		ctx, err := parser.Parse(strings.Fields(row.command))
		if err != nil {
			t.Fatal(err)
		}
		var said strings.Builder
		report(&said, new(env).explain(ctx, row.err))
		if !strings.Contains(said.String(), row.want) {
			t.Errorf("%s: %s", row.command, &said)
		}
	}
}
