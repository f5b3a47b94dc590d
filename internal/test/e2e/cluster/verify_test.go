package cluster

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// marked creates a store with two events and a snapshot. The second event and the snapshot contain texts that
// replicaFiles.flip can find on disk.
func (s *sleepers) marked(name string, o api.StoreOptions) replicaFiles {
	s.T.Helper()
	store := s.Create(name, o)
	s.Must(store.Append(e2e.Patiently(s.T), "s", []api.NewEvent{{Type: "T", Data: []byte(`"MARK-event"`)}}, client.Any))
	s.Must(store.PutSnapshot(e2e.Patiently(s.T), "s", api.SnapshotPutRequest{Data: []byte(`"MARK-snapshot"`)}))
	return filesOfStore(s.T, s.Cl, name)
}

// harms maps each kind of damage to a function that inflicts it on a replica and reports whether it
// succeeded.
var harms = map[string]func(replicaFiles, *testcluster.Node) bool{
	"event":    func(f replicaFiles, n *testcluster.Node) bool { return f.flip(n, "MARK-event") > 0 },
	"snapshot": func(f replicaFiles, n *testcluster.Node) bool { return f.flip(n, "MARK-snapshot") > 0 },
	"file":     func(f replicaFiles, n *testcluster.Node) bool { return os.Remove(f.path(n)) == nil },
	"folder":   func(f replicaFiles, n *testcluster.Node) bool { return os.RemoveAll(filepath.Dir(f.path(n))) == nil },
	"short":    func(f replicaFiles, n *testcluster.Node) bool { return os.Truncate(f.path(n), 5000) == nil },
	"header":   func(f replicaFiles, n *testcluster.Node) bool { return overwrite(f.path(n), 0, 2*os.Getpagesize()) },
}

// overwrite destroys length bytes of a file, and reports whether it succeeded.
func overwrite(path string, at int64, length int) bool {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt(bytes.Repeat([]byte{0xff}, length), at)
		err = errors.Join(err, f.Close())
	}
	return err == nil
}

// verifies runs quorate verify, and checks its exit code and that it prints the texts.
func (s *sleepers) verifies(args string, code int, texts ...string) {
	s.T.Helper()
	out, errs, got := s.Run(s.T, "", append([]string{"verify"}, strings.Fields(args)...)...)
	for _, text := range texts {
		if !strings.Contains(out+errs, text) {
			s.T.Errorf("verify %s does not say %q", args, text)
		}
	}
	if got != code || s.T.Failed() {
		s.T.Fatalf("verify %s: exit code %d, want %d\n%s%s", args, got, code, out, errs)
	}
}

// TestVerify: quorate verify reports and repairs each kind of damage, whether the store is asleep or awake,
// and whether or not the log still has the store's first entries.
func TestVerify(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"asleep": e2e.SleepSoon, "awake": nil} {
		t.Run(name, func(t *testing.T) {
			real := e2e.InSoak
			// In real time, an open replica may hit the damage before the command does.
			if flags == nil {
				real = e2e.Never
			}
			e2e.Virtual(t, real, func(t *testing.T) {
				s := newSleepers(t, testcluster.Start(t, 3, flags...))
				for kind, harm := range harms {
					for _, store := range []string{kind, kind + "-cut"} {
						files := s.marked(store, api.StoreOptions{})
						if store != kind {
							s.cutLog(s.Cl.Store(store))
						}
						// Background maintenance checks each new event once, and might find the damage before
						// the command does.
						if flags == nil {
							time.Sleep(6 * time.Second) // in virtual time
						}
						s.verifies(store, 0, store+": sound; 3 replicas")
						if flags != nil {
							s.Closed(store)
						}
						if !harm(files, s.Nodes[1]) {
							t.Fatalf("%s is not damaged", store)
						}
						s.verifies(store, 0, store+" on n2: repaired", "problem: ", "action: ",
							"2 sound, 1 repaired, 0 damaged")
						s.verifies(store, 0, "3 sound, 0 repaired")
						files.awaitEvents(2, s.Nodes...)
					}
				}
				s.verifies("--all --quiet", 0, "13 stores, 39 replicas: 39 sound")
			})
		})
	}
}

// TestARepairedConfigIsFollowed: the node must learn of later stores and users from its new replica.
func TestARepairedConfigIsFollowed(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.Create("MARK-store", api.StoreOptions{})
		time.Sleep(6 * time.Second) // in virtual time; see TestVerify
		s.verifies("config", 0, "3 sound")
		if (replicaFiles{t, &api.StoreRecord{Incarnation: 1}}).flip(s.Nodes[1], "MARK-store") == 0 {
			t.Fatal("config is not damaged")
		}
		s.verifies("config", 0, "config on n2: repaired")
		s.Create("later", api.StoreOptions{})
		s.Must(client.New(s.Nodes[1].Connect()).StoreRecord(e2e.Patiently(t), "later"))
	})
}

func TestANodeStartsWithADamagedConfigEvent(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.Create("MARK-store", api.StoreOptions{})
		s.Nodes[1].Stop()
		if (replicaFiles{t, &api.StoreRecord{Incarnation: 1}}).flip(s.Nodes[1], "MARK-store") == 0 {
			t.Fatal("config is not damaged")
		}
		s.Nodes[1].Start()
		s.WaitReady()
		s.Must(client.New(s.Nodes[1].Connect()).StoreRecord(e2e.Patiently(t), "MARK-store"))
		s.verifies("config", 0, "3 sound")
	})
}

// TestVerifyAnOpenFileThatGoesBack: a state file falls back to its previous commit if the newer of its two
// header pages is damaged.
func TestVerifyAnOpenFileThatGoesBack(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, repaired := newSleepers(t, testcluster.Start(t, 3)), 0
		for page := range 2 {
			store := fmt.Sprint("page-", page)
			files := s.marked(store, api.StoreOptions{})
			s.verifies(store, 0, "3 sound") // verifying flushes the state
			if !overwrite(files.path(s.Nodes[1]), int64(page*os.Getpagesize()+40), 2) {
				t.Fatalf("%s is not damaged", store)
			}
			out, errs, code := s.Run(t, "", "verify", store)
			repaired += strings.Count(out, "on n2: repaired")
			if code != 0 {
				t.Fatalf("exit code %d\n%s%s", code, out, errs)
			}
			s.have(2, store)
		}
		if repaired != 1 {
			t.Errorf("%d replicas were repaired", repaired)
		}
	})
}

// TestVerifyWhenTheOthersAreBack: the error of an earlier repair is not reported as the result of a later run.
func TestVerifyWhenTheOthersAreBack(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		files := s.marked("orders", api.StoreOptions{})
		s.Closed("orders")
		for _, n := range s.Nodes[1:] {
			n.Kill()
		}
		files.flip(s.Nodes[0], "MARK-snapshot")
		s.verifies("orders", 1, "orders on n1: damaged")
		for _, n := range s.Nodes[1:] {
			n.Start()
		}
		s.WaitReady()
		s.verifies("orders", 0, "0 damaged")
	})
}

// TestVerifyFails: the exit code is 0 only if every replica is known to be sound.
func TestVerifyFails(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		lone, shared := s.marked("lone", api.StoreOptions{Nodes: "n1"}), s.marked("shared", api.StoreOptions{})
		s.marked("orders", api.StoreOptions{})
		s.SleepThrough("a verification", func() { s.verifies("--all", 0, "4 stores, 10 replicas: 10 sound") },
			"lone", "shared", "orders")
		var res api.VerifyResponse
		out, _, _ := s.Run(t, "", "verify", "--json", "orders")
		s.Must(nil, json.Unmarshal([]byte(out), &res))
		if !res.Sound || res.Replicas[2] != (api.VerifiedReplica{Node: "n3", State: "sound", Events: 2, Compared: 2}) {
			t.Errorf("got %s", out)
		}
		s.verifies("", 2, "--all")
		s.verifies("--all orders", 2, "not both")
		s.verifies("orders ordres", 1, "there is no store ordres; did you mean orders?")
		if _, errs, code := s.Run(t, "", "server", "--verify-every=-1d"); code != 2 ||
			!strings.Contains(errs, "negative") {
			t.Errorf("a negative interval: exit code %d, %s", code, errs)
		}

		s.Closed("lone", "shared")
		lone.flip(s.Nodes[0], "MARK-event")
		s.verifies("lone", 1, "lone on n1: damaged", "no other replica")
		for _, n := range s.Nodes {
			shared.flip(n, "MARK-snapshot")
		}
		s.verifies("shared", 1, "0 sound, 0 repaired, 3 damaged", "no other replica is known to be sound")
		pair := s.marked("pair", api.StoreOptions{Nodes: "n1,n2"})
		s.Closed("pair")
		pair.flip(s.Nodes[1], "MARK-snapshot")
		s.verifies("pair", 0, "pair on n2: repaired", "1 sound, 1 repaired")
		if log := s.Nodes[0].Log(); strings.Contains(log, `found damage" store=pair`) {
			t.Error("the sound replica was taken for one that differs")
		}
		s.Nodes[2].Kill()
		s.Leader(s.Cl, api.ConfigStore)
		s.verifies("orders", 1, "orders on n3: unknown", "2 sound, 0 repaired, 0 damaged, 1 unknown")
		s.Nodes[1].Kill()
		s.verifies("--all", 1, "no majority", "orders on n2: unknown", "5 stores")
	})
}

// suspend lets d of virtual time pass while the nodes are paused, like machines that are suspended.
func (s *sleepers) suspend(d time.Duration) {
	s.Cl.Conn().Close()
	for _, n := range s.Nodes {
		n.Signal(syscall.SIGSTOP)
	}
	time.Sleep(d)
	for _, n := range s.Nodes {
		n.Signal(syscall.SIGCONT)
	}
	s.Cl, s.Conns = s.Client(), map[*testcluster.Node]*nats.Conn{}
}

// awaitPatrols waits until the periodic verification (the patrol) has checked every replica within the
// interval.
func (s *sleepers) awaitPatrols(every time.Duration) {
	s.T.Helper()
	time.Sleep(time.Minute) // in virtual time, until the patrols check which replicas are due
	testcluster.Eventually(s.T, "the patrols have caught up", func() error {
		info, err := s.Cl.ClusterInfo(e2e.Patiently(s.T))
		for i := 0; err == nil && i < len(info.Nodes); i++ {
			if n := info.Nodes[i]; !n.Up || time.Since(n.Verified) > every+2*time.Minute {
				err = fmt.Errorf("%+v", n)
			}
		}
		return err
	})
}

// TestAYearAsleep: 200 stores get no request for a year. Each week a bit flips or a file vanishes, and
// each disk is replaced once. The same few stores are hit on one node after the other, so without the
// patrol no sound copy of them would be left.
//
// The nodes run for a minute or two of each week, and are suspended in between: the probes of a whole year
// would take a day to simulate. Without make soak the test covers a third of the year, and ten stores.
func TestAYearAsleep(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		const week, every, victims = 7 * 24 * time.Hour, 30 * 24 * time.Hour, 5
		s := newSleepers(t, testcluster.Start(t, 3, "--sleep-after", "1s"))
		count, weeks := 10, 17
		if e2e.Soaking {
			count, weeks = 200, 52
		}
		var files []replicaFiles
		var stores []string
		for i := range count {
			stores = append(stores, fmt.Sprint("tenant-", i))
			files = append(files, s.marked(stores[i], api.StoreOptions{}))
			if i < victims {
				s.cutLog(s.Cl.Store(stores[i]))
			}
		}
		random, kinds := rand.New(rand.NewPCG(seed(), 0)), []string{"event", "snapshot", "file"}
		for w := range weeks {
			s.Closed(stores...)
			f, n := files[w%victims], s.Nodes[w/victims%len(s.Nodes)]
			for _, other := range s.Nodes { // this store was last damaged five weeks ago
				if events, err := f.events(other); err != nil || len(events) != 2 {
					t.Fatalf("week %d: %s has %d events at %s: %v", w, f.record.Store, len(events), other.Name, err)
				}
			}
			if kind := kinds[random.IntN(len(kinds))]; !harms[kind](f, n) {
				t.Fatalf("week %d: %s at %s is not damaged by %s", w, f.record.Store, n.Name, kind)
			}
			s.suspend(week)
			s.awaitPatrols(every)
			if w%17 == 16 {
				n := s.Nodes[w/17]
				n.Stop()
				replaceDisk(t, s.Cluster, s.Cl, n)
				s.WaitReady()
			}
		}
		s.verifies("--all --quiet", 0, fmt.Sprintf("%d stores, %d replicas", count+1, 3*(count+1)))
		for _, f := range files {
			f.awaitEvents(2, s.Nodes...)
		}
	})
}

// TestThePatrolResumes: the patrol wakes no store, and continues after a restart. A patrol that is overdue
// raises an alert, which quorate verify clears.
func TestThePatrolResumes(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		const every = 100 * time.Second
		s := newSleepers(t, testcluster.Start(t, 3, append(e2e.SleepSoon, "--verify-every", every.String())...))
		stores, n := s.CreateMany("tenant", 19, api.StoreOptions{}), s.Nodes[0]
		verified := func() int {
			_, line, _ := strings.Cut(e2e.MetricsOf(t, n), `quorate_verifications_total{result="sound"} `)
			var count int
			s.Must(fmt.Sscan(line, &count))
			return count
		}
		s.SleepThrough("the patrol", func() {
			count := -verified()
			for range 5 { // the node never runs for a whole interval
				time.Sleep(every * 2 / 5)
				count += verified()
				n.Kill()
				n.Start()
				s.WaitReady()
			}
			if count < 38 || count > 44 {
				t.Errorf("%d checks of 20 replicas in two intervals", count)
			}
		}, stores...)

		alerts, err := s.At(s.Nodes[1]).SubscribeSync("es.cluster.event.alert." + api.AlertVerification)
		s.Must(alerts, err)
		n.Stop()
		n.Flags("--verify-every", "0")
		n.Start()
		time.Sleep(20 * time.Minute)
		n.Stop()
		n.Flags("--verify-every", "10m")
		n.Start()
		for _, state := range []string{"raised", "cleared"} {
			m, err := alerts.NextMsg(testcluster.Patience)
			s.Must(m, err)
			var e api.AlertEvent
			s.Must(nil, json.Unmarshal(m.Data, &e))
			if e.State != state || e.Subject != n.Name {
				t.Fatalf("got %s, want it %s", m.Data, state)
			}
			s.WaitReady()
			s.verifies("--all", 0)
		}
	})
}
