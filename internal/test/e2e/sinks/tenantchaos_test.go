package sinks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// tenantSums counts with n = n + 1, which reveals an event that is counted twice. The total reveals events
// from an earlier store of the same name.
const tenantSums = `create table sums (store text primary key, n bigint, total numeric);
-- on *
insert into sums select store, 1, data::numeric from event
on conflict (store) do update set n = sums.n + 1, total = sums.total + excluded.total;
-- on $dropped
delete from sums using event where sums.store = event.store;
`

// TestTenantsThroughChaos runs a view that counts and a consumer for a pattern of stores that sleep.
// Nodes and workers are killed, and stores are created, erased, restored and moved. The view is never
// rebuilt, so a wrong sum stays. QUORATE_TENANT_TIME=30m makes it long, with 2,000 stores.
func TestTenantsThroughChaos(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 4, "--sleep-after", "2s")
	k := &tenantChaos{
		viewShop: newViewShop(t, c, testcluster.StartPostgres(t), "billing"),
		done:     map[string]int{},
		consumed: map[string]bool{},
	}
	length, stores, pace := time.Duration(0), 12, 20*time.Millisecond
	if text := os.Getenv("QUORATE_TENANT_TIME"); text != "" {
		var err error
		length, err = time.ParseDuration(text)
		k.must(err)
		stores, pace = 2000, time.Second
	}
	for i := range k.workers {
		k.startWorker(i)
	}
	stopConsumer := e2e.Background(t, k.consume)
	for range stores {
		k.create()
	}
	for round, began := 0, time.Now(); round == 0 || time.Since(began) < length; round++ {
		stopWrites := e2e.Background(t, k.write)
		strikes := []func(){
			k.killNode, k.killWorker, k.killWorker, k.killWorker, k.create,
			k.erase, k.reuse, k.restore, k.restoreOlder, k.move,
		}
		if length > 0 {
			strikes = slices.Repeat(strikes, 4)
		}
		if round%4 == 3 {
			strikes = append(strikes, k.killAll, func() { stopConsumer(); stopConsumer = e2e.Background(t, k.consume) })
		}
		for _, i := range rand.Perm(len(strikes)) {
			time.Sleep(rand.N(pace)) // picks a random moment
			strikes[i]()
		}
		k.startNodes()
		stopWrites()
		t.Logf("%v: %s after %v", time.Since(began).Round(time.Second), k.check(), k.done)
	}
}

type tenantChaos struct {
	*viewShop
	workers [2]*testcluster.Command
	done    map[string]int

	mu       sync.Mutex // guards the fields below
	stores   []string
	consumed map[string]bool // ids of events
}

// insist retries a call that may fail while nodes are down.
func (k *tenantChaos) insist(what string, do func(context.Context) error) {
	k.Helper()
	testcluster.Eventually(k.T, what, func() error {
		ctx, cancel := context.WithTimeout(k.Context(), 10*time.Second)
		defer cancel()
		err := do(ctx)
		if err != nil { // a store that is being moved may need the killed node for a majority
			k.startNodes()
		}
		return err
	})
}

// pick returns one of the first few stores half of the time, and any store otherwise, so that writes and
// faults hit the same stores.
func (k *tenantChaos) pick() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	if rand.N(2) == 0 {
		return k.stores[rand.N(min(len(k.stores), 20))]
	}
	return k.stores[rand.N(len(k.stores))]
}

func (k *tenantChaos) appendTo(ctx context.Context, store string) error {
	_, err := k.cl.Store(store).Append(ctx, "s", []api.NewEvent{client.Event("Used", rand.N(1_000_000))}, client.Any)
	return err
}

// write appends until ctx is done. Errors do not matter: the expected sums are read from the stores.
func (k *tenantChaos) write(ctx context.Context) {
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
				try, cancel := context.WithTimeout(k.Context(), 15*time.Second) // longer than a node keeps retrying
				k.appendTo(try, k.pick())
				cancel()
			}
		})
	}
	writers.Wait()
}

func (k *tenantChaos) consume(ctx context.Context) {
	sub := k.cl.Across("tenant-*").Subscription("mail", api.SubscriptionConfig{AckWaitMS: 5000, MaxAttempts: -1})
	sub.Erasures, sub.OnStuck = true, func(string, error) {}
	for m, err := range sub.Messages(ctx, client.ConsumeOptions{}) {
		if err == nil {
			k.mu.Lock()
			k.consumed[m.ID] = true
			k.mu.Unlock()
			m.Ack()
		} else if ctx.Err() == nil {
			k.Errorf("the consumer has ended: %v", err)
		}
	}
}

func (k *tenantChaos) startWorker(i int) {
	k.workers[i] = k.c.StartCommand(k.T, []string{"QUORATE_DATABASE=" + k.url}, "view", "run",
		"tenant-*", k.file(fmt.Sprint("sums", i), tenantSums), "--name", "sums", "--timeout", "1m")
}

func (k *tenantChaos) killWorker() {
	i := rand.N(len(k.workers))
	if !k.workers[i].Running() {
		k.Fatalf("a worker has ended by itself:\n%s", k.workers[i].Output())
	}
	k.workers[i].Kill()
	k.startWorker(i)
	k.done["workers killed"]++
}

func (k *tenantChaos) startNodes() {
	for _, n := range k.c.Nodes {
		if !n.Running() {
			n.Start()
			defer k.c.WaitReady()
		}
	}
}

func (k *tenantChaos) killNode() {
	k.startNodes()
	k.c.Nodes[rand.N(len(k.c.Nodes))].Kill()
	k.done["nodes killed"]++
}

func (k *tenantChaos) killAll() {
	// A command exits if it finds no node at its start, so wait until it logs that it has found one.
	for _, w := range k.workers {
		w.Says("view=sums")
	}
	k.c.KillAll()
	k.startNodes()
	k.done["all nodes killed"]++
}

// place creates the store on three of the four nodes, or moves it there.
func (k *tenantChaos) place(store string) {
	names := []string{"n1", "n2", "n3", "n4"}
	without := rand.N(len(names))
	options := api.StoreOptions{Nodes: api.NodeNames(strings.Join(slices.Delete(names, without, without+1), ","))}
	k.insist("place "+store, func(ctx context.Context) error {
		_, err := k.cl.CreateStore(ctx, store, api.ConfigPutRequest{Options: &options})
		return err
	})
	k.insist("append to "+store, func(ctx context.Context) error { return k.appendTo(ctx, store) })
}

func (k *tenantChaos) create() {
	store := fmt.Sprint("tenant-", k.done["created"])
	k.place(store)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stores = append(k.stores, store)
	k.done["created"]++
}

func (k *tenantChaos) move() {
	k.place(k.pick())
	k.done["moved"]++
}

// takeOut keeps writers away from a store until back is called.
func (k *tenantChaos) takeOut() (store string, back func()) {
	store = k.pick()
	k.mu.Lock()
	defer k.mu.Unlock()
	i := slices.Index(k.stores, store)
	k.stores = slices.Delete(k.stores, i, i+1)
	return store, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.stores = slices.Insert(k.stores, i, store)
	}
}

func (k *tenantChaos) eraseStore(store string) {
	k.insist("erase "+store, func(ctx context.Context) error {
		_, err := k.cl.EraseStore(ctx, store, api.StoreEraseRequest{})
		return err
	})
}

func (k *tenantChaos) erase() {
	store, _ := k.takeOut()
	k.eraseStore(store)
	k.done["erased"]++
}

func (k *tenantChaos) reuse() {
	store := k.pick()
	k.eraseStore(store)
	k.place(store)
	k.done["erased and created again"]++
}

func (k *tenantChaos) restore() {
	k.restoreAfter(func(string) {})
	k.done["restored"]++
}

// restoreOlder restores a backup that lacks events which the view may have counted.
func (k *tenantChaos) restoreOlder() {
	k.restoreAfter(func(store string) {
		k.insist("append to "+store, func(ctx context.Context) error { return k.appendTo(ctx, store) })
	})
	k.done["restored from an older backup"]++
}

func (k *tenantChaos) restoreAfter(meanwhile func(store string)) {
	store, back := k.takeOut()
	defer back()
	var file bytes.Buffer
	k.insist("back up "+store, func(ctx context.Context) error {
		file.Reset()
		_, err := k.cl.Store(store).Backup(ctx, &file, client.BackupOptions{})
		return err
	})
	meanwhile(store)
	backup, err := client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len()))
	k.must(err)
	// Retry, because a writer's last append may reach the new store first.
	k.insist("restore "+store, func(ctx context.Context) error {
		if _, err := k.cl.DeleteStore(ctx, store, api.ConfigDeleteRequest{}); err != nil &&
			!errors.Is(err, api.ErrConfigNotFound) {
			return err
		}
		return k.cl.Restore(ctx, store, backup, client.RestoreOptions{})
	})
}

// check checks that the view's sums match the stores, and that the consumer has received every event.
func (k *tenantChaos) check() (summary string) {
	want, ids := make(map[string]string), []string(nil)
	for _, store := range k.stores {
		k.insist("read "+store, func(ctx context.Context) error {
			n, total := 0, 0
			for e, err := range k.cl.Store(store).ReadAll(ctx, client.ReadOptions{}) {
				if err != nil {
					return err
				}
				used, _ := client.Data[int](e)
				n, total, ids = n+1, total+used, append(ids, e.ID+" "+store)
			}
			want[store] = fmt.Sprint(n, "|", total)
			return nil
		})
	}
	summary = fmt.Sprintf("%d stores with %d events are right", len(want), len(ids))
	testcluster.Eventually(k.T, "the sums are right", func() error {
		rows, err := k.try("table sums")
		got := make(map[string]string)
		for row := range strings.SplitSeq(rows, ", ") {
			store, sums, _ := strings.Cut(row, "|")
			got[store] = sums
		}
		for _, store := range slices.Concat(slices.Collect(maps.Keys(got)), k.stores) {
			if got[store] != want[store] && err == nil {
				err = fmt.Errorf("%s has %q, want %q; the workers say:\n%s\n%s",
					store, got[store], want[store], k.workers[0].Output(), k.workers[1].Output())
			}
		}
		return err
	})
	testcluster.Eventually(k.T, "every event is consumed", func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
		ids = slices.DeleteFunc(ids, func(id string) bool { return k.consumed[strings.Fields(id)[0]] })
		if len(ids) > 0 {
			return fmt.Errorf("%d are not, such as %s", len(ids), ids[0])
		}
		return nil
	})
	return summary
}
