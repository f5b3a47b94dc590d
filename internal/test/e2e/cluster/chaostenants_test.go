package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const (
	quietStores     = 8
	quietSleepAfter = time.Second
)

// quietStore is written to now and then throughout the chaos, and sleeps in between.
type quietStore struct {
	*client.Store
	files replicaFiles

	mu      sync.Mutex // guards the fields below
	acked   []string   // ids of events that stay; each event's data is its id
	flipped int        // how many of the acknowledged events were damaged, each on one disk
	erased  []string   // texts whose erasure was acknowledged
	naps    int        // writes that found the store asleep
}

// startQuiet creates the stores, and writes to them until stop is called.
func (x *chaos) startQuiet(seed uint64) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for i := range quietStores {
		name := fmt.Sprint("quiet-", i)
		x.c.CreateStore(x.cl, name)
		q := &quietStore{Store: x.cl.Store(name), files: filesOfStore(x.t, x.cl, name)}
		x.quiet = append(x.quiet, q)
		testcluster.Eventually(x.t, name+" has a snapshot", func() error {
			err := q.write(ctx, "first")
			if err == nil {
				_, err = q.PutSnapshot(e2e.Patiently(x.t),
					"kept", api.SnapshotPutRequest{Data: fmt.Appendf(nil, "%q", q.snapshotText())})
			}
			return err
		})
		random := rand.New(rand.NewPCG(seed, uint64(2+i)))
		wg.Go(func() { // exits on stop
			// The pauses are part of the load: they let the store fall asleep.
			for n := 0; watch.Pause(ctx, time.Duration(random.Int64N(int64(8*quietSleepAfter)))) == nil; n++ {
				q.write(ctx, fmt.Sprint(n))
				if random.IntN(12) == 0 {
					q.erase(ctx, fmt.Sprint(n))
				}
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	x.t.Cleanup(stop)
	return stop
}

func (q *quietStore) snapshotText() string { return "SNAPSHOT-" + q.Name() }

func (q *quietStore) write(ctx context.Context, number string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	info, err := q.LocalInfo(ctx)
	asleep, id := err == nil && info.Asleep, fmt.Sprintf("KEPT-%s-%s.", q.Name(), number)
	if _, err := q.Append(ctx, "kept", []api.NewEvent{{ID: id, Type: "T", Data: fmt.Appendf(nil, "%q", id)}},
		client.Any); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.acked = append(q.acked, id)
	if asleep {
		q.naps++
	}
	return nil
}

// erase writes a stream, and erases it.
func (q *quietStore) erase(ctx context.Context, number string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	text := fmt.Sprintf("PERSON-%s-%s.", q.Name(), number)
	_, err := q.Append(ctx, "person-"+number,
		[]api.NewEvent{
			{Type: "T", Data: fmt.Appendf(nil, "%q", text)},
			{Type: "T", Data: fmt.Appendf(nil, "%q", text), Metadata: testcluster.LargeJSON(text)},
		}, client.Any)
	if err == nil {
		_, err = q.EraseStream(ctx, "person-"+number, api.EraseRequest{})
	}
	if err == nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.erased = append(q.erased, text)
	}
	return err
}

// flipQuiet damages the node's replicas of some quiet stores, without notifying the node. No event and no
// snapshot is ever damaged on two disks, so a sound copy outlives the loss of any one disk.
func (x *chaos) flipQuiet(node int) {
	for i, q := range x.quiet {
		q.mu.Lock()
		count := min([]int{0, 1, 30}[x.random.IntN(3)], len(q.acked)-q.flipped)
		texts := slices.Clone(q.acked[q.flipped : q.flipped+count])
		q.flipped += count
		q.mu.Unlock()
		if i%len(x.c.Nodes) == node && x.random.IntN(2) == 0 {
			texts = append(texts, q.snapshotText())
		}
		x.counts["bits flipped"] += q.files.flip(x.c.Nodes[node], texts...)
	}
}

// quietInStep waits until no replica of a quiet store lacks an acknowledged event, as an operator
// does before giving up a disk.
func (x *chaos) quietInStep() {
	for _, q := range x.quiet {
		x.c.WaitSame(q.Name())
	}
}

// readUntilSound reads the store at the node, which triggers the repair of any damage, until the node's file
// is sound and passes the check.
func (x *chaos) readUntilSound(files replicaFiles, n *testcluster.Node, check func([]api.Event) error) {
	nc := n.Connect()
	defer nc.Close()
	store := client.New(nc).Store(files.record.Store)
	testcluster.Eventually(x.t, fmt.Sprintf("%s is sound at %s", store.Name(), n.Name), func() error {
		events, err := files.events(n)
		if err == nil {
			return check(events)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		for range store.ReadAll(ctx, client.ReadOptions{Consistency: api.Local}) {
		}
		store.Snapshot(ctx, "kept")
		return err
	})
}

// checkQuiet checks that every node's file has each acknowledged event once, and no erased event.
func (x *chaos) checkQuiet() {
	for _, q := range x.quiet {
		q.mu.Lock()
		acked, erased := slices.Clone(q.acked), slices.Clone(q.erased)
		q.mu.Unlock()
		for _, n := range x.c.Nodes {
			x.readUntilSound(q.files, n, func(events []api.Event) (err error) {
				found := make(map[string]int)
				for _, e := range events {
					found[string(bytes.Trim(e.Data, `"`))]++
				}
				for _, id := range acked {
					if found[id] != 1 {
						err = errors.Join(err, fmt.Errorf("%s is there %d times", id, found[id]))
					}
				}
				for _, text := range erased {
					if found[text] > 0 {
						err = errors.Join(err, fmt.Errorf("%s is back", text))
					}
				}
				return err
			})
		}
	}
}

// checkErased waits until no file of any node has an erased text.
func (x *chaos) checkErased() {
	erased := make(map[string]bool)
	for _, q := range x.quiet {
		for _, text := range q.erased {
			erased[text] = true
		}
	}
	for _, n := range x.c.Nodes {
		testcluster.Eventually(x.t, n.Name+" has nothing that was erased", func() error {
			return filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				raw, err := e2e.Searchable(path)
				for at := bytes.Index(raw, []byte("PERSON-")); at >= 0; at = bytes.Index(raw, []byte("PERSON-")) {
					if text := raw[at : at+1+bytes.IndexByte(raw[at:], '.')]; erased[string(text)] {
						return fmt.Errorf("%s has %s", path, text)
					}
					raw = raw[at+1:]
				}
				return err
			})
		})
	}
}
