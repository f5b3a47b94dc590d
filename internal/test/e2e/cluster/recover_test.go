package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestRecover: three of five disks are lost. The other two continue with all their data, and accept writes
// and new stores. A lost disk that comes back refuses to serve and does no harm.
func TestRecover(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 5)
		cl := client.New(c.Nodes[0].Connect()) // not at a node whose disk will be lost
		stores := []string{"orders", "letters", "bills"}
		for _, store := range stores {
			c.CreateStore(cl, store)
			for i := range 20 {
				if _, err := cl.Store(store).Append(t.Context(), "s",
					[]api.NewEvent{{Type: "A", ID: fmt.Sprint(store, i)}}, client.Any); err != nil {
					t.Fatal(err)
				}
			}
		}
		left, lost := c.Nodes[:2], c.Nodes[2:]
		for _, n := range left { // an acknowledged write is on a majority, which might be the lost nodes
			for _, store := range stores {
				testcluster.Eventually(t, n.Name+" has all of "+store, func() error {
					read, failed := e2e.Request[api.ReadResponse](t, n.Connect(), "es."+store+".read.all",
						`{"consistency":"local"}`)
					if failed != nil {
						return failed
					}
					if len(read.Events) != 20 {
						return fmt.Errorf("%d events", len(read.Events))
					}
					return nil
				})
			}
		}
		dir := t.TempDir()
		files := []string{filepath.Join(dir, "n1.json"), filepath.Join(dir, "n2.json")}
		say := func(code int, part string, args ...string) string {
			t.Helper()
			stdout, stderr, got := e2e.Quorate(t, c, "", append([]string{"recover"}, args...)...)
			if got != code || !strings.Contains(stdout+stderr, part) {
				t.Fatalf("recover %s: exit code %d, wanted %d with %q\n%s%s",
					strings.Join(args, " "), got, code, part, stdout, stderr)
			}
			return stdout
		}
		say(1, "is in use by another quorate process: stop it", "--data", left[0].Data, "--survey")
		c.KillAll()
		for i, n := range left {
			if err := os.WriteFile(files[i], []byte(say(0, "", "--data", n.Data, "--survey")), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		with := func(n *testcluster.Node, more ...string) []string {
			return append([]string{"--data", n.Data, "--survey", files[0], "--survey", files[1]}, more...)
		}
		foreign := filepath.Join(dir, "foreign.json")
		raw, err := os.ReadFile(files[1])
		if err == nil {
			err = os.WriteFile(foreign,
				regexp.MustCompile(`"cluster": "\w+"`).ReplaceAll(raw, []byte(`"cluster": "another"`)), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		say(1, "nothing is lost: every store has a majority without n4, n5; start the nodes",
			with(left[0], "--lost", "n4,n5")...)
		say(1, "n2, n3, n4, n5: neither lost nor surveyed", "--data", left[0].Data)
		say(1, "the surveys are of two clusters", "--data", left[0].Data, "--lost", "n3,n4,n5", "--survey", foreign)
		say(1, `no member is named "n7"`, with(left[0], "--lost", "n7")...)
		say(1, "n2 is listed as lost, but there is a survey", with(left[0], "--lost", "n2,n3,n4,n5")...)
		say(1, "holds no node's data", "--data", dir, "--survey")
		say(1, "not a complete survey", "--data", left[0].Data, "--survey", filepath.Join(left[0].Data, "node.json"))
		say(2, "takes no other flags", "--data", left[0].Data, "--survey", "--accept-loss")
		t.Log(say(0, "Nothing was changed", with(left[0], "--lost", "n3,n4,n5")...))
		for _, n := range left {
			t.Log(say(0, n.Name+" is recovered. ", with(n, "--lost", "n3,n4,n5", "--accept-loss")...))
			say(0, n.Name+" is recovered already", with(n, "--lost", "n3,n4,n5", "--accept-loss")...)
		}
		for _, n := range left {
			n.Start()
		}
		c.WaitReady()
		check := func(when string, events int) {
			t.Helper()
			for _, n := range left {
				for _, store := range stores {
					read, failed := e2e.Request[api.ReadResponse](t, n.Connect(), "es."+store+".read.all", `{}`)
					if failed != nil {
						t.Fatalf("%s, %s at %s: %v", when, store, n.Name, failed)
					}
					if len(read.Events) != events ||
						slices.ContainsFunc(read.Events, func(e api.Event) bool { return e.Type == "Lost" }) {
						t.Fatalf("%s, %s at %s: %d events, wanted %d: %+v",
							when, store, n.Name, len(read.Events), events, read.Events)
					}
				}
			}
		}
		check("recovered", 20)
		for _, store := range stores {
			if _, err := cl.Store(store).Append(t.Context(), "s", []api.NewEvent{{Type: "B"}}, client.Any); err != nil {
				t.Fatal(err)
			}
		}
		c.CreateStore(cl, "new")
		if _, err := cl.Store("new").Append(t.Context(), "s", []api.NewEvent{{Type: "B"}}, client.Any); err != nil {
			t.Fatal(err)
		}
		for _, n := range left {
			n.Kill()
		}
		// The lost nodes are a majority of the old members. They reach no other node, so they cannot know of
		// the recovery.
		for _, n := range lost {
			n.Start()
		}
		c.WaitReady()
		old := client.New(lost[0].Connect())
		// The lost nodes continue from the same entry as the recovered nodes did, and reach higher terms.
		for i := range 9 {
			if _, err := old.Store("orders").Append(t.Context(), "s", []api.NewEvent{{Type: "Lost"}},
				client.Any); err != nil {
				t.Fatal(err)
			}
			if _, err := old.Transfer(t.Context(), "orders", lost[i%3].Name); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range left {
			n.Start()
		}
		refuses := func(n *testcluster.Node) {
			t.Helper()
			testcluster.Eventually(t, n.Name+" refuses to serve", func() error {
				h, err := n.Health()
				if err == nil && (h.Ready || !strings.Contains(h.Reason, "quorate cluster replace "+n.Name)) {
					err = fmt.Errorf("ready: %v, %s", h.Ready, h.Reason)
				}
				return err
			})
			// The node may still be starting.
			testcluster.Eventually(t, n.Name+" answers no read", func() error {
				if _, failed := e2e.Request[api.ReadResponse](t, n.Connect(), "es.orders.read.all",
					`{"consistency":"local"}`); failed == nil || !errors.Is(failed, api.ErrNotReady) {
					return fmt.Errorf("%v", failed)
				}
				return nil
			})
		}
		for _, n := range lost {
			refuses(n)
		}
		for _, n := range left {
			testcluster.Eventually(t, n.Name+" is ready", func() error {
				h, err := n.Health()
				if err == nil && !h.Ready {
					err = errors.New(h.Reason)
				}
				return err
			})
		}
		check("beside the lost ones", 21)
		for _, store := range stores {
			if _, err := cl.Store(store).Append(t.Context(), "s", []api.NewEvent{{Type: "C"}}, client.Any); err != nil {
				t.Fatal(err)
			}
		}
		check("beside the lost ones, written to", 22)
		nc := left[0].Connect()
		testcluster.Eventually(t, "only n1 and n2 are up", func() error {
			info, failed := e2e.Request[api.ClusterInfoResponse](t, nc, "es.cluster.read.info", `{}`)
			if failed != nil {
				return failed
			}
			for _, m := range info.Nodes {
				if m.Up != slices.Contains([]string{"n1", "n2"}, m.Name) {
					return fmt.Errorf("in cluster info: %+v", m)
				}
			}
			return nil
		})
		lost[0].Kill()
		lost[0].Start()
		refuses(lost[0])
		c.KillAll()
		lost[0].Start() // even when it starts alone, it still refuses
		refuses(lost[0])
		lost[0].Kill()

		say(1, "its node was started since", with(left[0], "--lost", "n3,n4,n5")...)
		t.Log(say(0, "n1 is recovered. Start its node as usual", "--data", left[0].Data,
			"--lost", "n2", "--accept-loss"))
		left[0].Start()
		left = left[:1]
		testcluster.Eventually(t, "n1 is ready alone", func() error {
			h, err := left[0].Health()
			if err == nil && !h.Ready {
				err = errors.New(h.Reason)
			}
			return err
		})
		check("with one disk", 22)
	})
}
