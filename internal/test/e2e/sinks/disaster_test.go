package sinks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testbucket"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// writeLedger has what a cluster has acknowledged, and when.
type writeLedger struct {
	mu      sync.Mutex
	appends []noted
	removed []noted // a stream that was deleted or erased, or a store if there is no stream
}

type noted struct {
	store, stream, id string
	// done is zero unless it was acknowledged.
	done time.Time
}

func (l *writeLedger) note(list *[]noted, n noted, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		n.done = time.Now()
	}
	*list = append(*list, n)
}

// grows waits for more acknowledged writes of both kinds.
func (l *writeLedger) grows(t *testing.T) {
	t.Helper()
	count := func() (appends, removed int) {
		l.mu.Lock()
		defer l.mu.Unlock()
		isDone := func(n noted) bool { return n.done.IsZero() }
		return len(slices.DeleteFunc(slices.Clone(l.appends), isDone)), len(slices.DeleteFunc(slices.Clone(l.removed),
			isDone))
	}
	appends, removed := count()
	testcluster.Eventually(t, "more writes", func() error {
		if a, r := count(); a < appends+100 || r < removed+3 {
			return fmt.Errorf("%d appends and %d removals", a-appends, r-removed)
		}
		return nil
	})
}

// write appends to the store's streams. It deletes or erases some of them, and never writes to those again.
func (l *writeLedger) write(ctx context.Context, cl *client.Client, store string, seed uint64) {
	r, st := rand.New(rand.NewPCG(seed, 0)), cl.Store(store)
	for i := 0; ctx.Err() == nil; i++ {
		n := noted{store: store, stream: fmt.Sprint("s", i/8), id: fmt.Sprint(store, "-", i)}
		res, err := st.Append(ctx, n.stream, []api.NewEvent{{ID: n.id, Type: "A", Data: json.RawMessage("1")}},
			client.Any)
		if l.note(&l.appends, n, err); err != nil || i%8 < 7 {
			continue
		}
		switch r.IntN(6) {
		case 0:
			_, err = st.DeleteStream(ctx, n.stream, api.DeleteStreamRequest{Hard: true})
			l.note(&l.removed, n, err)
		case 1:
			_, err = st.EraseStream(ctx, n.stream, api.EraseRequest{})
			l.note(&l.removed, n, err)
		default:
			st.PutSnapshot(ctx, n.stream, api.SnapshotPutRequest{Version: res.Version, Data: []byte("1")})
		}
	}
}

// check wants every append up to the point, unless its stream may be removed, and nothing that was removed by then.
func (l *writeLedger) check(t *testing.T, cl *client.Client, point time.Time) {
	t.Helper()
	has := map[string]bool{}
	stores, err := cl.Stores(t.Context())
	for _, record := range stores {
		for e, failed := range cl.Store(record.Store).ReadAll(t.Context(), client.ReadOptions{}) {
			has[e.ID], err = true, errors.Join(err, failed)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	found, gone := 0, 0
	for _, a := range l.appends {
		i := slices.IndexFunc(l.removed, func(r noted) bool {
			return r.store == a.store && (r.stream == "" || r.stream == a.stream)
		})
		by := func(n noted) bool { return !n.done.IsZero() && n.done.Before(point) }
		switch {
		case i >= 0 && by(l.removed[i]) && has[a.id]:
			t.Errorf("event %s is back", a.id)
		case i >= 0 && by(l.removed[i]):
			gone++
		case i < 0 && by(a) && !has[a.id]:
			t.Errorf("event %s of %v is lost, and the recovery point is %v", a.id, a.done, point)
		case has[a.id]:
			found++
		}
	}
	if t.Logf("%d events are restored, and %d stay removed", found, gone); found < 200 || gone < 20 {
		t.Error("that is too few to prove anything")
	}
}

func TestLoseEveryNode(t *testing.T) {
	t.Parallel()
	loseEveryNode(t, testbucket.Start(t))
}

func TestLoseEveryNodeWithCeph(t *testing.T) {
	e2e.Soak(t)
	e2e.Needs(t, "radosgw", "ceph-mon", "ceph-osd")
	loseEveryNode(t, testbucket.StartCeph(t))
}

// loseEveryNode kills nodes and the backup under appends, deletes and erasures. It then wipes all disks, and restores
// into a smaller cluster.
func loseEveryNode(t *testing.T, bucket *testbucket.Service) {
	const source = "s3://" + testbucket.Name + "/prod"
	old, l := e2e.StartGuarded(t, 3), new(writeLedger)
	key, _ := age.GenerateHybridIdentity()
	app := old.AddUser("app", e2e.GrantOf(api.Writer, "shop-*"))
	asApp := []string{"NATS_CREDS=" + e2e.CredsOf(t, app)}
	asBackup := append(bucket.Variables(), "NATS_CREDS="+e2e.CredsOf(t,
		old.AddUser("backup", e2e.GrantOf(api.Backup, "*"))))
	health := fmt.Sprint("127.0.0.1:", testcluster.FreePorts(t, 1)[0])
	backUp := func() *testcluster.Command {
		return old.StartCommand(t, asBackup, "backup", "--all", source, "--follow", "--every", "100ms",
			"--keep-for", "14d", "--encrypt-to", key.Recipient().String(), "--http", health).Says("serving")
	}
	backedUp := func() time.Time {
		now := time.Now()
		testcluster.Eventually(t, "the recovery point passes", func() error {
			var status struct {
				Point time.Time `json:"recovery_point"`
			}
			res, err := http.Get("http://" + health + "/readyz")
			if err == nil {
				err = errors.Join(json.NewDecoder(res.Body).Decode(&status), res.Body.Close())
			}
			if err == nil && status.Point.Before(now) {
				err = fmt.Errorf("it is %v", status.Point)
			}
			return err
		})
		return now
	}
	s := newViewShop(t, old.Cluster, testcluster.StartPostgres(t), "shop")
	js := newJetStream(t).Start()
	sums := s.file("sums", sumsSQL+onErased+onDropped)
	followers := func(c *testcluster.Cluster) (view, feed *testcluster.Command) {
		return c.StartCommand(t, asApp, "view", "run", "shop-*", sums, "--database", s.url),
			c.StartCommand(t, asApp, "feed", "shop-*", "--to", js.URL(), "--stream", "SHOP")
	}
	calm, ahead := s.tenant(1), s.tenant(2)
	calm.add("a A 1")
	ahead.add("a A 1")
	for _, tenant := range []*viewShop{s.tenant(3), s.tenant(4)} {
		tenant.add("a A 1")
	}
	view, feed := followers(old.Cluster)
	s.gets(sumsByTenant, "1|1, 2|1, 3|1, 4|1")
	consume(t, client.New(old.Connect(app.Login())), "shop-1", "shop-2", "shop-3", "shop-4")
	backup := backUp()
	var writers []func()
	for i, store := range []string{"busy-a", "busy-b", "busy-erased", "busy-deleted"} {
		old.CreateStore(old.Admin, store)
		writers = append(writers, e2e.Background(t, func(ctx context.Context) {
			l.write(ctx, old.Admin, store, uint64(i))
		}))
	}
	for _, n := range old.Nodes {
		l.grows(t)
		n.Kill()
		l.grows(t)
		backup.Kill()
		n.Start()
		backup = backUp()
		old.WaitReady()
	}
	writers[2]()
	writers[3]()
	s.must(errors.Join(second(old.Admin.EraseStore(t.Context(), "busy-erased", api.StoreEraseRequest{Incarnation: 1})),
		second(old.Admin.DeleteStore(t.Context(), "busy-deleted", api.ConfigDeleteRequest{RequestID: "once"}))))
	l.note(&l.removed, noted{store: "busy-erased"}, nil)
	l.note(&l.removed, noted{store: "busy-deleted"}, nil)
	view.Kill() // so that it has yet to follow this erasure
	s.tenant(3).eraseStore()
	covered := backedUp()
	l.grows(t)
	backup.Kill()
	ahead.add("lost A 10")
	one := old.StartCommand(t, asApp, "view", "run", "shop-2", sums, "--database", s.url, "--name", "one", "--schema",
		"one")
	s.gets("select sum(n) from one.sums", "11")
	old.KillAll()
	for _, stop := range append(writers[:2], one.Kill, feed.Kill) {
		stop()
	}
	for _, n := range old.Nodes {
		n.Wipe()
	}

	fresh := e2e.StartGuarded(t, 1)
	identity := filepath.Join(t.TempDir(), "key")
	s.must(os.WriteFile(identity, []byte(key.String()), 0o600))
	restore := func() *testcluster.Command {
		return fresh.StartCommand(t, append(bucket.Variables(), "NATS_CREDS="+e2e.CredsOf(t, fresh.Boss)),
			"restore", "--all", source, "--identity", identity, "--json", "-q")
	}
	interrupted := restore()
	for range fresh.Admin.WatchStores(e2e.Patiently(t), 0) {
		interrupted.Kill()
		break
	}
	var result struct {
		Point   time.Time `json:"recovery_point"`
		Behind  map[string]time.Time
		LeftOut []struct{ Store string } `json:"left_out"`
	}
	out := restore().Ends(0).Output()
	s.must(json.Unmarshal([]byte(out[strings.Index(out, "{"):]), &result))
	for _, at := range result.Behind {
		result.Point = slices.MinFunc([]time.Time{result.Point, at}, time.Time.Compare)
	}
	if result.Point.Before(covered) || len(result.LeftOut) != 3 {
		t.Errorf("the process had reported %v, and the restore says %s", covered, out)
	}
	l.check(t, fresh.Admin, result.Point)

	s.c, s.cl = fresh.Cluster, client.New(fresh.Connect(app.Login()))
	s.tenant(1).add("a A 2")
	consume(t, s.cl, "shop-1")
	view, feed = followers(fresh.Cluster)
	view.Ends(1, "quorate view rebuild")
	fresh.StartCommand(t, asApp, "view", "rebuild", "shop-*", sums, "--database", s.url).Ends(0)
	s.gets(sumsByTenant, "1|3, 2|1, 4|1")
	feed.Says("caught up")
	fresh.StartCommand(t, asApp, "view", "run", "shop-2", sums, "--database", s.url, "--name", "one", "--schema",
		"one").
		Ends(1, "rebuild")
}

func second[T any](_ T, err error) error { return err }

// consume acknowledges one event of each store as the consumer of the pattern, and wants no other.
func consume(t *testing.T, cl *client.Client, stores ...string) {
	t.Helper()
	for ctx := e2e.Patiently(t); len(stores) > 0; {
		res, err := cl.Fetch(ctx, "mail", api.FetchRequest{Stores: "shop-*",
			WaitMS: 1000})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range res.Events {
			i := slices.Index(stores, e.Store)
			if _, err := cl.Ack(ctx, "mail", e.Receipt); err != nil || i < 0 {
				t.Fatalf("%+v, and %v are expected: %v", e, stores, err)
			}
			stores = slices.Delete(stores, i, i+1)
		}
	}
}
