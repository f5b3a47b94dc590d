package cluster

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/natsbus/hub"
)

// run runs a command that must succeed.
func (s *sleepers) run(args ...string) {
	s.T.Helper()
	if stdout, stderr, code := s.Run(s.T, "", args...); code != 0 {
		s.T.Fatalf("%v: exit code %d\n%s%s", args, code, stdout, stderr)
	}
}

// snapshotMachines copies the disks of the nodes. The function that it returns puts the copies back.
func (s *sleepers) snapshotMachines(nodes ...*testcluster.Node) (restore func()) {
	goBack := s.Snapshot(nodes...)
	clear(s.Conns)
	return func() { goBack(0); clear(s.Conns) }
}

func (s *sleepers) backupIsCurrent(store string, want bool) {
	s.T.Helper()
	testcluster.Eventually(s.T, fmt.Sprint("the backup of ", store, " is current: ", want), func() error {
		status, err := s.Cl.BackupStatus(e2e.Patiently(s.T), store, api.ReadOptions{})
		if err == nil && status.Current != want {
			err = fmt.Errorf("%+v", status)
		}
		return err
	})
}

func backupFiles(t *testing.T, dir, store string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, store, "2*"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// TestBackupsOfALostHistory: all machines are restored from snapshots, and the stores get as many
// writes as they have lost.
func TestBackupsOfALostHistory(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s, dir := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...)), t.TempDir()
		backUp := func(more ...string) { s.run(append([]string{"backup", "--all", dir, "--keep", "1"}, more...)...) }
		for _, store := range []string{"events", "keys", "idle"} {
			s.run("store", "create", store)
			s.run("append", store, "s", "T", "0")
		}
		s.Asleep("events", "keys", "idle")
		restore := s.snapshotMachines(s.Nodes...)
		write := func(data string) {
			s.run("append", "events", "s", "T", data)
			s.run("snapshot", "put", "keys", "s", "0", data)
			s.run("store", "create", "young")
			s.run("append", "young", "s", "T", data)
			s.Asleep("events", "keys", "young")
		}
		write("1")
		backUp("--continue")
		lost, idle := backupFiles(t, dir, "events")[0], backupFiles(t, dir, "idle")
		lostKeys, lostYoung := backupFiles(t, dir, "keys")[0], backupFiles(t, dir, "young")[0]
		restore()
		s.WaitReady()
		write("2")

		s.run("restore", "events", lost, "--check", "--report")
		s.run("restore", "keys", lostKeys, "--check", "--report")
		s.backupIsCurrent("events", false)
		s.backupIsCurrent("keys", false)

		s.SleepThrough("a backup", func() { backUp("--continue") }, "events", "keys", "young", "idle")
		for _, store := range []string{"events", "keys", "young"} {
			s.run("restore", store+"-copy", filepath.Join(dir, store))
		}
		e2e.WantStored(t, s.Cl.Store("events-copy"), "s T 0", "s T 2")
		e2e.WantStored(t, s.Cl.Store("young-copy"), "s T 2")
		got, failed := e2e.Request[api.SnapshotResponse](t, s.At(s.Nodes[0]), "es.keys-copy.read.snapshot.s", `{}`)
		if failed != nil || string(got.Snapshot.Data) != "2" {
			t.Errorf("the restored snapshot is %+v, %v", got, failed)
		}
		if files := backupFiles(t, dir, "idle"); len(files) != len(idle) {
			t.Errorf("a store that has not changed has %v", files)
		}
		if _, _, code := s.Run(t, "", "backup", "--continue", lost); code == 0 {
			t.Error("a backup of the lost history is continued")
		}
		later := time.Now().Add(time.Hour).Format(time.RFC3339)
		both := append([]string{"restore", "mixed", "--up-to", later}, backupFiles(t, dir, "events")...)
		if _, _, code := s.Run(t, "", both...); code == 0 {
			t.Error("backups of two histories are restored together")
		}

		s.run("append", "events", "s", "T", "3")
		backUp()
		for _, path := range []string{lost, lostYoung} {
			if _, err := os.Stat(path); err != nil {
				t.Errorf("the only backup of lost events: %v", err)
			}
		}
		if files := backupFiles(t, dir, "events"); len(files) != 2 {
			t.Errorf("--keep 1 leaves %v", files)
		}
		s.run("restore", "third", filepath.Join(dir, "events"), "--up-to", "3")
		s.run("restore", "second", filepath.Join(dir, "events"), "--up-to", "2")
		e2e.WantStored(t, s.Cl.Store("third"), "s T 0", "s T 2", "s T 3")
		e2e.WantStored(t, s.Cl.Store("second"), "s T 0", "s T 2")
	})
}

// TestAHeadGoesBackWithItsStore: a store is rolled back with its machine, and its reported head must go back
// too, although another node kept running and has seen the lost history.
func TestAHeadGoesBackWithItsStore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s, dir := newSleepers(t, testcluster.Start(t, 3)), t.TempDir()
		s.Cl = client.New(s.Nodes[0].Connect())
		s.run("store", "create", "far", "--nodes", "n2")
		s.run("append", "far", "s", "T", "0")
		restore := s.snapshotMachines(s.Nodes[1:]...)
		for range 5 {
			s.run("append", "far", "s", "T", "1")
		}
		s.run("backup", "--all", dir)
		s.backupIsCurrent("far", true)
		heads := newHeadsReader(t, s.Cl, "*")
		heads.has("far=6")
		restore()
		s.run("append", "far", "s", "T", "2")
		heads.comesTo("far=2")
		s.backupIsCurrent("far", false)
		s.run("backup", "--all", dir, "--continue")
		s.backupIsCurrent("far", true)
		s.run("restore", "far", dir, "--check")
		if files := backupFiles(t, dir, "far"); len(files) != 2 {
			t.Errorf("the backups are %v", files)
		}
	})
}

// TestPagesOfALostHistory: between two pages, the store loses its last events and gets others. Each kind of read shows
// that, also if its pages are cut to size, and none takes a truncation for it.
func TestPagesOfALostHistory(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		s.run("store", "create", "shop")
		write := func() {
			for range 3 {
				for _, event := range [][2]string{{"a", "T"}, {"b", "T"}, {"a", "U"}} {
					s.run("append", "shop", event[0], event[1], `"`+strings.Repeat("x", 500)+`"`)
				}
			}
		}
		write()
		restore := s.snapshotMachines(s.Nodes...)
		write()
		const query = `"query":{"items":[{"types":["T"]}]}`
		ask := func(read [3]string, start uint64, headers ...string) *api.ReadResponse {
			page, err := e2e.Request[api.ReadResponse](t, s.At(s.Nodes[0]), "es.shop.read."+read[0],
				fmt.Sprintf(`{%q:%d,%s}`, read[1], start, read[2]), headers...)
			if err != nil {
				t.Fatal(read, err)
			}
			return page
		}
		reads := [][3]string{
			{"stream.a", "from", `"limit":9`}, {"stream.a", "from", query},
			{"all", "after", `"streams":["a"]`}, {"query", "after", `"streams":["b"],` + query},
		}
		backward := [][3]string{{"stream.a", "from", `"backward":true`}, {"all", "after", `"backward":true`}}
		var pages []*api.ReadResponse
		for _, read := range reads {
			short := ask(read, 0, hub.HeaderMost, "2000")
			if after := ask(read, short.Next).AfterHistory; short.End || !short.History.Same(after) {
				t.Errorf("%v: the page %+v is continued with %q", read, short, after)
			}
			pages = append(pages, ask(read, 0))
		}
		for _, read := range backward {
			short := ask(read, 99, hub.HeaderMost, "2000")
			if after := ask(read, short.Next).AfterHistory; short.End || !short.History.Same(after) {
				t.Errorf("%v: the page %+v is continued with %q", read, short, after)
			}
			read[2] += `,"limit":1`
			reads, pages = append(reads, read), append(pages, ask(read, 99))
		}
		s.Asks(s.Nodes[0], "shop.write.truncate.a", `{"before":10}`)
		for i, read := range reads {
			if after := ask(read, pages[i].Next).AfterHistory; !pages[i].History.Same(after) {
				t.Errorf("%v: after a truncation, %q is continued with %q", read, pages[i].History, after)
			}
		}

		// pausedRead reads a page. Its result reads the rest, and checks the error.
		pausedRead := func(o client.ReadOptions) (resume func()) {
			read, resumed, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
			o.OnPage = sync.OnceFunc(func() { close(read); <-resumed })
			go func() { // ends with the read
				var last error
				for _, last = range s.Cl.Store("shop").ReadStream(e2e.Patiently(t), "b", o) {
				}
				ended <- last
			}()
			<-read
			return func() {
				close(resumed)
				err := <-ended
				if !errors.Is(err, client.ErrStoreRecreated) || !errors.Is(err, api.ErrPositionUnknown) {
					t.Errorf("the Go client's read with %+v ends with %v", o, err)
				}
			}
		}
		follows := client.ReadOptions{Follow: true, Limit: 7}
		whileShorter := []func(){pausedRead(follows), pausedRead(client.ReadOptions{PageSize: 5}),
			pausedRead(client.ReadOptions{Backward: true, FromEnd: true, PageSize: 1})}
		onceLonger := []func(){pausedRead(follows),
			pausedRead(client.ReadOptions{Follow: true, FromEnd: true, Limit: 1})}
		restore()
		s.WaitReady()
		for i, read := range reads[:len(reads)-len(backward)] {
			if after := ask(read, pages[i].Next).AfterHistory; !pages[i].History.Differs(after) {
				t.Errorf("%v: beyond the store's end, %q is continued with %q", read, pages[i].History, after)
			}
		}
		for range 9 {
			s.run("append", "shop", "c", "T", "0")
		}
		for _, resume := range whileShorter {
			resume()
		}
		write()
		write()
		s.run("append", "shop", "b", "T", "0")
		for _, resume := range onceLonger {
			resume()
		}
		for i, read := range reads {
			if after := ask(read, pages[i].Next).AfterHistory; !pages[i].History.Differs(after) {
				t.Errorf("%v: in another history, %q is continued with %q", read, pages[i].History, after)
			}
		}
	})
}

// TestAReadOutlastsALossOfLaterEvents, while a decision that has read them ends.
func TestAReadOutlastsALossOfLaterEvents(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		s.Cl = client.New(s.Connect()) // its tries last as long as a node waits for a position
		shop := s.Create("shop", api.StoreOptions{})
		write := func(events int) {
			for range events {
				s.run("append", "shop", "a", "T", "0")
			}
		}
		write(3)
		restore := s.snapshotMachines(s.Nodes...)
		write(2)
		read := 0
		o := client.ReadOptions{PageSize: 1, OnPage: sync.OnceFunc(restore)}
		for _, err := range shop.ReadAll(e2e.Patiently(t), o) {
			if read++; err != nil {
				t.Fatal(err)
			}
		}
		info, err := shop.Info(e2e.Patiently(t))
		if err != nil || uint64(read) != info.LastPosition {
			t.Errorf("%d events were read of %+v, %v", read, info, err)
		}

		write(1)
		lose := sync.OnceFunc(func() { restore(); write(2) })
		_, _, err = client.Decide(e2e.Patiently(t), shop, client.Decision[int]{
			Query: client.SelectAll(), Stream: "a",
			Evolve: func(n int, _ api.Event) (int, error) { return n + 1, nil },
			Decide: func(int) ([]api.NewEvent, error) { lose(); return []api.NewEvent{{Type: "T"}}, nil },
		})
		if !errors.Is(err, client.ErrStoreRecreated) {
			t.Errorf("the decision ends with %v", err)
		}
	})
}

// TestAReadOfAPatternOutlivesALoss: a store loses the last event before the end at which the command began.
func TestAReadOfAPatternOutlivesALoss(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		s.run("store", "create", "shop-1")
		s.run("append", "shop-1", "a", "Kept", "0")
		restore := s.snapshotMachines(s.Nodes...)
		s.run("append", "shop-1", "a", "Lost", "0")
		s.run("store", "create", "shop-2")
		read := s.StartCommand(t, nil, "read", "shop-*", "--follow", "--from-end")
		testcluster.Eventually(t, "the command follows", func() error {
			if s.run("append", "shop-2", "a", "Probe", "0"); !strings.Contains(read.Output(), "Probe") {
				return errors.New("it has printed no event")
			}
			return nil
		})
		restore()
		s.run("append", "shop-1", "a", "Replacement", "0")
		read.Says("has lost events", "Replacement")
	})
}

// TestUsageFollowsFreedSpace: a client checks the usage right after a delete, and the space is freed
// without another entry.
func TestUsageFollowsFreedSpace(t *testing.T) {
	for name, flags := range map[string][]string{"awake": nil, "asleep": e2e.SleepSoon} {
		t.Run(name, func(t *testing.T) {
			e2e.Virtual(t, e2e.Never, func(t *testing.T) {
				const size = 500_000
				s := newSleepers(t, testcluster.Start(t, 3, flags...))
				store := s.Create("big", api.StoreOptions{Nodes: "n2,n3"})
				for range 6 {
					data := make([]byte, size)
					rand.Read(data)
					s.Must(store.Append(e2e.Patiently(t),
						"a", []api.NewEvent{{Type: "T", DataBase64: data}}, client.Any))
				}
				s.Must(store.DeleteStream(e2e.Patiently(t), "a", api.DeleteStreamRequest{}))
				testcluster.Eventually(t, "every node shows the freed space", func() (err error) {
					for _, n := range s.Nodes {
						res, failed := client.New(s.At(n)).Usage(e2e.Patiently(t), api.UsageRequest{})
						s.Must(res, failed)
						if u := res.Stores[0]; u.Bytes > size || u.Unsure {
							err = fmt.Errorf("%s says %+v", n.Name, u)
						}
					}
					return err
				})
			})
		})
	}
}

// withoutHistories is release 0.4.0, which records no histories.
const withoutHistories = "b74e3a06b19a8c6baac9b477e048efc9a10f8fce"

// TestBackupsSettleAfterAnUpgrade: stores have slept since a release that records no histories, and that
// release also wrote their backups.
func TestBackupsSettleAfterAnUpgrade(t *testing.T) {
	e2e.Soak(t)
	old := testcluster.Released(t, withoutHistories)
	t.Parallel()
	c := testcluster.New(t, 3, e2e.SleepSoon...)
	c.Use(old)
	c.StartAll()
	s, dir := newSleepers(t, c), t.TempDir()
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL(), "DIR="+dir)
	sh.Install("old", old)
	s.Create("t", api.StoreOptions{})
	s.run("snapshot", "put", "t", "s", "0", "1")
	s.Asleep("t")
	sh.Paste(`old backup --all "$DIR"`)
	use := func(binary string, nodes ...*testcluster.Node) {
		c.Use(binary)
		s.RestartEach(nodes, func(*testcluster.Node) {})
		s.Closed("t")
	}
	backUp := func(program string, files int) {
		t.Helper()
		sh.Paste(program + ` backup --all "$DIR" --continue --expect-every 1h`)
		if got := backupFiles(t, dir, "t"); len(got) != files {
			t.Fatalf("after a run of %s the backups are %v", program, got)
		}
		s.backupIsCurrent("t", true)
	}
	backUp("quorate", 1)
	use(testcluster.Binary(t), c.Nodes[0])
	backUp("quorate", 1)
	use(testcluster.Binary(t), c.Nodes[1:]...)
	s.SleepThrough("a backup", func() { backUp("quorate", 1) }, "t")
	s.Closed("t")
	use(testcluster.Binary(t), c.Nodes...)
	heads, err := s.Cl.Across("*").Heads(e2e.Patiently(t))
	status, failed := s.Cl.BackupStatus(e2e.Patiently(t), "t", api.ReadOptions{})
	if err != nil || failed != nil || !heads["t"].History.Same(status.Last.History) {
		t.Fatalf("the head is %+v, and the backup %+v; %v, %v", heads["t"], status, err, failed)
	}
	backUp("quorate", 1)
	if open := c.Nodes[0].OpenStores(); len(open) > 1 {
		t.Errorf("a backup has opened %v", open)
	}

	s.run("snapshot", "put", "t", "s", "0", "2")
	backUp("quorate", 2)
	use(old, c.Nodes...)
	backUp("old", 2)
	sh.Paste(`old snapshot put t s 0 3; old verify t; old restore t "$DIR" --check`)
	use(testcluster.Binary(t), c.Nodes...)
	backUp("quorate", 3)
}
