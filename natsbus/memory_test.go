package natsbus_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/natsbus"
	"github.com/quorate/quorate/natsbus/form"
)

// Every verb passes through the node's budgets, and releases what it has acquired.
func TestEveryVerbIsWithinTheBudgets(t *testing.T) {
	t.Parallel()
	ports := testcluster.FreePorts(t, 3)
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
	defer cancel()
	n, err := node.Start(ctx, node.Config{
		Name: "n1", Data: t.TempDir(), Listen: addr(0), ClusterListen: addr(1),
		RaftListen: addr(2), Expect: 1, Embedded: true,
		OnFatal: func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Kill()
	bus := (*natsbus.Bus)(reflect.ValueOf(n).Elem().FieldByName("bus").UnsafePointer())
	nc, err := nats.Connect(n.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	ask := func(subject, payload string) *api.Error {
		m, err := nc.Request("es."+subject, []byte(payload), testcluster.Patience)
		if err != nil {
			t.Errorf("%s: %v", subject, err)
			return nil
		}
		return form.ErrorOf(m.Data)
	}
	testcluster.Eventually(t, "there is a store", func() error {
		if err := ask("config.write.put.a", ""); err != nil {
			return err
		}
		return nil
	})
	// askAll sends a request of each verb at once. want says which are to be refused as overloaded.
	askAll := func(when string, want func(api.Verb) bool) {
		var wg sync.WaitGroup
		for _, v := range api.Verbs {
			subject, payload := strings.Replace(v.Subject(), api.ScopeStore, "a", 1), ""
			subject, _, _ = strings.Cut(subject, "<")
			if v.Name != "" {
				subject += "b"
			}
			// Use another subscription than the fetch, or the create would wait behind it.
			if v.Verb == "subscription.create" {
				subject += "2"
			}
			if v.Verb == "event" || v.Verb == "outcomes" {
				payload = `{"position":1}`
			}
			wg.Go(func() {
				if got := ask(subject, payload); want(v) != (got != nil && errors.Is(got, api.ErrOverloaded)) {
					t.Errorf("%s, %s: %v", when, subject, got)
				}
			})
		}
		wg.Wait()
	}
	useUp := func(which int) (release func()) {
		testcluster.Eventually(t, fmt.Sprint("all of budget ", which, " is given back"), func() (err error) {
			var ok bool
			if release, ok = bus.UseUp(which); !ok {
				err = errors.New("it is not")
			}
			return err
		})
		return release
	}

	release := useUp(natsbus.RequestBytes)
	askAll("without memory for requests", func(api.Verb) bool { return true })
	release()

	release = useUp(natsbus.WorkBytes)
	askAll("without working memory", func(v api.Verb) bool { // the exceptions have replies of a few bytes
		return v.Class == api.ClassRead && !slices.Contains([]string{"whoami", "ticket"}, v.Verb)
	})
	release()

	// A fetch is not refused for lack of memory. It is answered once memory is available again.
	if got := ask("a.write.subscription.create.c", ""); got != nil {
		t.Fatal(got)
	}
	release = useUp(natsbus.WorkBytes)
	fetched := make(chan *api.Error, 1)
	go func() { fetched <- ask("a.write.subscription.fetch.c", "") }() // ends with the answer
	if got := ask("a.read.all", ""); got == nil || !errors.Is(got, api.ErrOverloaded) || len(fetched) > 0 {
		t.Errorf("without working memory, a read gets %v, and %d fetches are answered", got, len(fetched))
	}
	release()
	if got := <-fetched; got != nil {
		t.Errorf("a fetch that has waited for its turn: %v", got)
	}

	release = useUp(natsbus.Waiting)
	askAll("without room to wait", func(v api.Verb) bool { return v.Verb == "subscription.fetch" })
	if got := ask("a.read.all", `{"wait_ms":1}`); got == nil || !errors.Is(got, api.ErrOverloaded) {
		t.Errorf("a read waits without room for that: %v", got)
	}
	release()

	release = useUp(natsbus.Slots)
	if got := ask("a.read.all", `{"wait_ms":1}`); got != nil {
		t.Errorf("a read that waits needs a slot: %v", got)
	}
	release()

	askAll("with all budgets free", func(api.Verb) bool { return false })
	for _, which := range []int{natsbus.RequestBytes, natsbus.WorkBytes, natsbus.Waiting, natsbus.Slots} {
		useUp(which)()
	}
}
