package clients

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSubscriptionCommands runs quorate subscription as a person and as a script would.
func TestSubscriptionCommands(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 1)
		e2e.Quorate(t, c, "", "store", "create", "orders")
		e2e.Quorate(t, c, "", "append", "orders", "o-1", "Placed", "1")
		e2e.Quorate(t, c, "", "append", "orders", "o-2", "Paid", "2")
		e2e.Quorate(t, c, "", "append", "orders", "o-3", "Placed", "3")
		for _, r := range []struct {
			args           []string
			code           int
			stdout, stderr string // must appear in the output
		}{
			{
				args: []string{
					"create", "orders", "mail", "--type", "Placed", "--max-attempts", "2", "--description", "letters",
				},
				stdout: "subscription mail is created; it begins after position 0, with a lag of 3",
			},
			{
				args: []string{
					"create", "orders", "mail", "--type", "Placed", "--max-attempts", "2", "--description", "letters",
				},
				stdout: "was there already",
			},
			{args: []string{"create", "orders", "mail"}, code: 1, stderr: "subscription_exists:"},
			{args: []string{"create", "orders", "x", "--type", "T", "--query", "{}"}, code: 2, stderr: "--query"},
			{args: []string{"create", "orders", "x", "--query", "{]"}, code: 2, stderr: "--query"},
			{args: []string{"create", "orders", "x", "--query", `{"items":[]}`}, code: 1, stderr: "bad_request:"},
			{args: []string{"list", "orders"}, stdout: "letters"},
			{args: []string{"fetch", "orders", "mail", "--limit", "1", "--json"}, stdout: `"position":1,`},
			{args: []string{"info", "orders", "mail"}, stdout: "in flight        1 of 1000"},
			{args: []string{"nack", "orders", "mail", "1"}, stdout: "1 rejected; the cursor is at 0"},
			{args: []string{"fetch", "orders", "mail", "--limit", "1"}, stdout: "attempt 2:"},
			{
				args:   []string{"nack", "orders", "mail", "1", "--reason", "no paper"},
				stdout: "1 rejected; the cursor is at 2",
			},
			{args: []string{"parked", "orders", "mail"}, stdout: "no paper"},
			{args: []string{"replay", "orders", "mail"}, stdout: "1 to be delivered again"},
			{args: []string{"fetch", "orders", "mail", "--ack"}, stdout: "o-3@0  Placed  3"},
			{args: []string{"fetch", "orders", "mail", "--wait", "10ms"}},
			{args: []string{"fetch", "orders", "mail", "--wait", "2m"}, code: 2, stderr: "--wait"},
			{args: []string{"ack", "orders", "mail"}, code: 2, stderr: "--up-to"},
			{args: []string{"ack", "orders", "mail", "1", "3"}, stdout: "0 acknowledged; the cursor is at 3"},
			{args: []string{"info", "orders", "mail"}, stdout: "acknowledged     2"},
			{args: []string{"info", "orders", "none"}, code: 1, stderr: "subscription_not_found:"},
			{args: []string{"info", "nosuch", "mail"}, code: 1, stderr: "store_not_found:"},
			{args: []string{"delete", "orders", "mail"}, stdout: "subscription mail is deleted"},
			{args: []string{"delete", "orders", "mail"}, stdout: "was not there"},
		} {
			var stdout, stderr string
			var code int
			testcluster.Eventually(t, "the command says "+r.stdout, func() error {
				stdout, stderr, code = e2e.Quorate(t, c, "", append([]string{"subscription"}, r.args...)...)
				// A fetch is answered before it is counted, so info may lag.
				if r.args[0] == "info" && code == 0 && !strings.Contains(stdout, r.stdout) {
					return fmt.Errorf("it says %q", stdout)
				}
				return nil
			})
			if code != r.code || !strings.Contains(stdout, r.stdout) || !strings.Contains(stderr, r.stderr) {
				t.Errorf("quorate subscription %s: exit code %d, wanted %d\nstdout %q\n  wanted %q\nstderr %q\n"+
					"  wanted %q", strings.Join(r.args, " "), code, r.code, stdout, r.stdout, stderr, r.stderr)
			}
		}
		stdout, _, _ := e2e.Quorate(t, c, "", "subscription", "create", "orders", "all", "--json")
		var res api.SubscriptionCreateResponse
		if err := json.Unmarshal([]byte(stdout), &res); err != nil || !res.Created || res.Lag != 3 ||
			res.Type != api.TypeSubscriptionCreate {
			t.Errorf("create --json: %v, %s", err, stdout)
		}
	})
}

// TestSubscriptionUnknown: the leader dies after deleting a subscription, so the result is lost, and another
// client creates a subscription with the same name. A retry would delete the new subscription, so the command
// does not retry. It reports that the outcome is unknown, as for any unanswered write.
func TestSubscriptionUnknown(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 1)
	e2e.Quorate(t, c, "", "store", "create", "orders")
	e2e.Quorate(t, c, "", "subscription", "create", "orders", "mail")
	nc := c.Connect()
	pass := func(m *nats.Msg) *nats.Msg {
		res, err := nc.RequestMsg(&nats.Msg{
			Subject: "es." + strings.TrimPrefix(m.Subject, "lossy."), Data: m.Data, Header: m.Header,
		}, e2e.RequestTimeout)
		if err != nil {
			t.Error(err)
			return nil
		}
		return &nats.Msg{Data: res.Data, Header: res.Header}
	}
	unknown, err := api.Marshal(api.Reply{Error: api.ErrOutcomeUnknown})
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex // guards sent
	sent := map[string]int{}
	acked := make(chan struct{})
	ackedOnce := sync.OnceFunc(func() { close(acked) })
	for subject, answer := range map[string]func(m *nats.Msg){
		"lossy.orders.read.>": func(m *nats.Msg) { m.RespondMsg(pass(m)) },
		"lossy.orders.write.>": func(m *nats.Msg) {
			mu.Lock()
			sent[m.Subject]++
			mu.Unlock()
			switch m.Subject {
			case "lossy.orders.write.subscription.ack.mail":
				ackedOnce() // no answer is sent
				return
			case "lossy.orders.write.subscription.delete.mail":
				pass(m)
				pass(&nats.Msg{
					Subject: "lossy.orders.write.subscription.create.mail",
					Data:    []byte(`{"description":"of somebody else"}`),
				})
			}
			m.Respond(unknown)
		},
	} {
		if _, err := nc.Subscribe(subject, answer); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	for _, verb := range []string{"delete", "replay"} {
		stdout, stderr, code := e2e.Quorate(t, c, "", "subscription", verb, "orders", "mail", "--prefix", "lossy")
		mu.Lock()
		n := sent["lossy.orders.write.subscription."+verb+".mail"]
		mu.Unlock()
		if n != 1 || code != 1 || !strings.HasPrefix(stderr, "outcome_unknown: ") {
			t.Errorf("%s: sent %d times, exit code %d, %s%s", verb, n, code, stdout, stderr)
		}
	}
	if list, _, _ := e2e.Quorate(t, c, "",
		"subscription", "list", "orders"); !strings.Contains(list, "of somebody else") {
		t.Errorf("there are\n%s", list)
	}
	var errs bytes.Buffer
	cmd := exec.Command(testcluster.Binary(t), "subscription", "ack", "orders", "mail", "1", "--prefix", "lossy")
	cmd.Env, cmd.Stderr = append(os.Environ(), "NATS_URL="+c.Nodes[0].URL()), &errs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-acked:
	case <-time.After(testcluster.Patience):
		t.Error("no ack was sent")
	}
	cmd.Process.Signal(os.Interrupt)
	cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != 1 || !strings.HasPrefix(errs.String(), "outcome_unknown: ") {
		t.Errorf("ack: exit code %d, %s", code, &errs)
	}
}
