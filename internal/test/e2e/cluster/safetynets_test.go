package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// findable creates a store whose second event and snapshot can be found in its files.
func (s *sleepers) findable(store string, nodes api.NodeNames) replicaFiles {
	s.T.Helper()
	st := s.Create(store, api.StoreOptions{Nodes: nodes})
	s.Must(st.Append(e2e.Patiently(s.T), "s", []api.NewEvent{{Type: "T", Data: []byte(`"MARK-event"`)}}, client.Any))
	s.Must(st.PutSnapshot(e2e.Patiently(s.T), "s", api.SnapshotPutRequest{Data: []byte(`"MARK-snapshot"`)}))
	return filesOfStore(s.T, s.Cl, store)
}

// place asks for a store's replicas to move, and does not wait for them.
func (s *sleepers) place(store string, nodes api.NodeNames) {
	s.T.Helper()
	s.Must(s.Cl.CreateStore(e2e.Patiently(s.T), store, api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: nodes}}))
}

// keepsMoved waits until the node keeps the given number of replicas that have moved away.
func (s *sleepers) keepsMoved(n *testcluster.Node, want int) {
	s.T.Helper()
	testcluster.Eventually(s.T, fmt.Sprintf("%s keeps %d moved replicas", n.Name, want), func() error {
		if folders := movedAway(n); len(folders) != want {
			return fmt.Errorf("it has %v", folders)
		}
		return nil
	})
}

func (f replicaFiles) mustFlip(n *testcluster.Node, text string) {
	f.t.Helper()
	if f.flip(n, text) == 0 {
		f.t.Fatalf("%s is not in the file of %s", text, n.Name)
	}
}

// alertsAbout waits until the alerts that name the store have exactly these kinds.
func (s *sleepers) alertsAbout(store string, kinds ...string) {
	s.T.Helper()
	testcluster.Eventually(s.T, fmt.Sprintf("%s has the alerts %v", store, kinds), func() error {
		res, err := s.Cl.Alerts(e2e.Patiently(s.T))
		if err != nil {
			return err
		}
		var got []string
		for _, a := range res.Alerts {
			if slices.Contains(a.Stores, store) {
				got = append(got, a.Kind)
			}
		}
		if !slices.Equal(got, kinds) {
			return fmt.Errorf("the alerts are %+v", res.Alerts)
		}
		return nil
	})
}

// The new replica is damaged, and no request hits the damage. An event is repaired from the old replica. With
// other damage the old replica is kept, even if events are deleted, and a command brings it back.
func TestTheLastSoundCopyIsKept(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 2, "--keep-moved", "1m", "--sleep-after", "1s"))
		n1, n2 := s.Nodes[0], s.Nodes[1]
		damage := map[string]string{"event": "MARK-event", "snapshot": "MARK-snapshot", "cut": "MARK-snapshot"}
		files := map[string]replicaFiles{}
		for store := range damage {
			files[store] = s.findable(store, "n1")
			s.place(store, "n2")
		}
		s.keepsMoved(n1, 3)
		s.Closed("event", "snapshot", "cut")
		for store, text := range damage {
			files[store].mustFlip(n2, text)
		}
		s.Must(s.Cl.Store("cut").Append(e2e.Patiently(t), "other", []api.NewEvent{{Type: "T"}}, client.Any))
		s.Asks(n2, "cut.write.delete.other", "")
		s.Write("snapshot")
		time.Sleep(40 * time.Minute) // in virtual time
		files["event"].awaitEvents(2, n2)
		s.keepsMoved(n1, 2)
		s.alertsAbout("snapshot", api.AlertDamaged)

		later := s.command("export", "snapshot", "--after", "2")
		o := s.lose()
		o.recover("--bring-back", "snapshot")
		if _, stderr, code := s.Run(t, later, "import", "snapshot", "-"); code != 0 {
			t.Fatal(stderr)
		}
		s.have(3, "snapshot")
		s.WaitReplicas(s.Cl, "snapshot", "n2")
		files["snapshot"].awaitEvents(3, n2)
		s.alertsAbout("snapshot")
	})
}

// Damage in the only replica is still reported after a restart, though the store sleeps and gets no request.
func TestDamageOutlivesARestart(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1, e2e.SleepSoon[:2]...))
		n1, files := s.Nodes[0], s.findable("orders", "n1")
		s.Closed("orders")
		files.mustFlip(n1, "MARK-event")
		if stdout, _, code := s.Run(t, "", "verify", "orders"); code != 1 {
			t.Fatalf("exit code %d: %s", code, stdout)
		}
		n1.Kill()
		n1.Start()
		s.WaitReady()
		time.Sleep(10 * time.Minute) // in virtual time
		s.alertsAbout("orders", api.AlertDamaged)
		s.WaitReady()

		n1.Kill()
		files.mustFlip(n1, "LARK-event") // flips the bit back
		n1.Start()
		s.WaitReady()
		s.Closed("orders")
		s.alertsAbout("orders")
		if left, _ := filepath.Glob(filepath.Join(n1.Data, "findings", "*")); len(left) > 0 {
			t.Errorf("the node still has %v", left)
		}
	})
}

// TestAnAppendThatMeetsKnownDamageIsRefused: once committed, it would close the only replica at every start.
func TestAnAppendThatMeetsKnownDamageIsRefused(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1, e2e.SleepSoon[:2]...))
		n1, st := s.Nodes[0], s.Create("orders", api.StoreOptions{})
		marked := []api.NewEvent{{ID: "marked", Type: "Marked", Data: []byte(`"MARK-event"`)}}
		s.Must(st.Append(e2e.Patiently(t), "s", marked, client.Any))
		files := filesOfStore(t, s.Cl, "orders")
		s.Closed("orders")
		files.mustFlip(n1, "MARK-event")
		if stdout, _, code := s.Run(t, "", "verify", "orders"); code != 1 {
			t.Fatalf("exit code %d: %s", code, stdout)
		}
		for range 2 {
			for _, payload := range []string{
				`{"events":[{"id":"marked","type":"Marked","data":"MARK-event"}]}`,
				`{"events":[{"type":"A"}],"conditions":[{"query":{"items":[{"types":["Marked"]}]}}]}`,
			} {
				_, err := e2e.Request[api.AppendResponse](t, s.Connect(), "es.orders.write.append.s", payload)
				if err == nil || !strings.Contains(err.Description, "needs a damaged part") {
					t.Fatalf("%s: %v", payload, err)
				}
			}
			s.Must(st.Append(e2e.Patiently(t), "other", []api.NewEvent{{Type: "A"}}, client.Any))
			n1.Kill()
			n1.Start()
			s.WaitReady()
		}
	})
}

// A replica has missed writes to a store that is asleep, and has no room to catch up. That replica must not
// count as sound.
func TestAStaleSleeperIsNotSound(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon[:2]...))
		n1 := s.Nodes[0]
		s.Create("orders", api.StoreOptions{Leaders: "n2"})
		s.Closed("orders")
		n1.Stop()
		s.Write("orders")
		s.Closed("orders")
		n1.Flags("--disk-reserve", "900000GiB")
		n1.Start()
		s.WaitReady()
		s.Closed("orders")
		var res *api.VerifyResponse
		for q := (api.VerifyRequest{}); res == nil || !res.Done; q.Run = res.Run {
			var err error
			res, err = s.Cl.Verify(e2e.Patiently(t), "orders", q)
			s.Must(res, err)
		}
		for _, r := range res.Replicas {
			if r.Sound() != (r.Events == 2) || r.Node != "n1" && !r.Sound() {
				t.Errorf("%+v", r)
			}
		}
	})
}

// Only replicas on running nodes prove that a store can do without a disk. The refusal to give up the disk
// lists the copies that are left.
func TestGivingUpADiskTakesProof(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 5))
		n1, n2 := s.Nodes[0], s.Nodes[1]
		s.Create("shared", api.StoreOptions{Nodes: "n2,n3,n4"})
		s.Create("pair", api.StoreOptions{Nodes: "n3,n4"})
		for _, store := range []string{"hidden", "moved"} {
			from := map[string]*testcluster.Node{"hidden": n2, "moved": n1}[store]
			s.Create(store, api.StoreOptions{Nodes: api.NodeNames(from.Name)})
			s.place(store, "n4")
			s.keepsMoved(from, 1)
		}
		s.command("backup", "moved", filepath.Join(t.TempDir(), "moved.backup"))
		n2.Stop()
		o := s.lose("n4")
		plan, err := o.remove("n4", api.MemberRequest{Plan: true})
		s.Must(plan, err)
		if want := []string{"hidden", "moved", "pair", "shared"}; !slices.Equal(plan.Ended, want) {
			t.Fatalf("the plan ends %v, want %v", plan.Ended, want)
		}
		folder, _ := filepath.Rel(n1.Data, movedAway(n1)[0])
		want := fmt.Sprint([]api.StoreCopies{
			{Store: "hidden", Unknown: []string{"n2"}},
			{Store: "moved", Moved: []api.MovedReplica{{Node: "n1", Folder: folder}}, Backup: 1},
			{Store: "pair", Sound: []string{"n3"}},
			{Store: "shared", Sound: []string{"n3"}, Unknown: []string{"n2"}},
		})
		if got := fmt.Sprint(plan.Copies); got != want {
			t.Errorf("the copies are %s, want %s", got, want)
		}
		if _, err := o.remove("n4", api.MemberRequest{}); !errors.Is(err, api.ErrBadRequest) ||
			!strings.Contains(err.Error(), folder) {
			t.Fatalf("the removal answers %v", err)
		}

		n2.Start() // even an accepted loss can be undone
		s.WaitReady()
		s.Must(o.remove("n4", api.MemberRequest{AcceptLoss: true}))
		o.recover()
		s.have(1, "hidden", "moved", "pair", "shared")
		s.Write("moved", "pair", "shared")
	})
}

// A store's record names a node that has not received it yet, and the source of the copy is lost.
func TestRecoverNamesAStoreThatNeverArrived(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.Create("orders", api.StoreOptions{Nodes: "n3"})
		s.Nodes[2].Stop()
		// This call fails to find a leader.
		s.Cl.CreateStore(e2e.Patiently(t), "orders", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1"}})
		testcluster.Eventually(t, "n1 expects the replica", func() error {
			_, err := os.Stat(filepath.Join(s.Nodes[0].Data, "stores", s.Folders["orders"]))
			return err
		})
		s.KillAll()
		if plan := s.command("recover", "--data", s.Nodes[0].Data,
			"--lost", "n2,n3"); !strings.Contains(plan, "orders") {
			t.Errorf("the plan does not name the store:\n%s", plan)
		}
	})
}

// A store returns to a node that has forgotten it. A replica that was down all the while still counts
// that node's vote.
func TestAnEmptyReplicaElectsNoStaleOne(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 5))
		n1, n2, n3, n4 := s.Nodes[0], s.Nodes[1], s.Nodes[2], s.Nodes[3]
		s.Cl = client.New(s.Nodes[4].Connect())
		s.Create("orders", api.StoreOptions{Nodes: "n1,n2,n3"})
		n2.Stop()
		s.place("orders", "n2,n3,n4")
		s.keepsMoved(n1, 1)
		s.Write("orders")
		n3.Stop()
		n4.Stop()
		n2.Start()
		testcluster.Eventually(t, "the store is to return", func() error {
			// This call may fail to find a leader.
			s.Cl.CreateStore(e2e.Patiently(t),
				"orders", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1,n2,n3"}})
			_, err := os.Stat(filepath.Join(n1.Data, "stores", s.Folders["orders"], "store.db"))
			return err
		})
		for range 3 {
			if e2e.Call(s.At(n2), "es.orders.write.append.s", `{"events":[{"type":"T"}]}`,
				new(api.AppendResponse)) == nil {
				t.Fatal("a write is acknowledged without the replicas that have the last event")
			}
		}
		n3.Start()
		n4.Start()
		s.WaitReplicas(s.Cl, "orders", "n1", "n2", "n3")
		s.have(2, "orders")
	})
}

// One of a store's initial members was down when the store was created. It still votes once the store has to
// move.
func TestALateFirstMemberVotes(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 5))
		s.Cl = client.New(s.Nodes[4].Connect())
		s.Nodes[2].Stop()
		s.Create("orders", api.StoreOptions{Nodes: "n1,n2,n3"})
		s.Nodes[0].Stop()
		// This call fails to find a leader.
		s.Cl.CreateStore(e2e.Patiently(t),
			"orders", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n2,n3,n4"}})
		s.Nodes[2].Start()
		s.WaitReplicas(s.Cl, "orders", "n2", "n3", "n4")
		s.have(1, "orders")
	})
}

// A disk that has just died still counts as up. The command waits until it counts as down.
func TestGivingUpADiskRightAfterItsDeath(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 5))
		n4, n5 := s.Nodes[3], s.Nodes[4]
		s.Cl = client.New(s.Nodes[0].Connect())
		s.Create("orders", api.StoreOptions{})
		e2e.Lead(t, s.Cluster, s.Cl, api.ConfigStore, "n1")
		for range 2 { // the second time, the node's disk has been replaced once already
			before := s.Info().Nodes[4].ServerID
			n5.Kill()
			n5.Wipe()
			n5.Start()
			s.Must(s.Cl.ChangeMember(e2e.Patiently(t), "replace", "n5", api.MemberRequest{}))
			if s.Info().Nodes[4].ServerID == before {
				t.Fatal("the disk is not replaced")
			}
			s.WaitReady()
		}
		n4.Signal(syscall.SIGSTOP)
		s.Must(s.Cl.ChangeMember(e2e.Patiently(t), "remove", "n4", api.MemberRequest{Lost: true}))
	})
}

// A removal that has to wait reports which node it waits for, even without a terminal that shows its progress.
func TestARemovalSaysWhatItWaitsFor(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 6))
		s.Create("orders", api.StoreOptions{Nodes: "n2,n3"})
		s.Nodes[1].Stop()
		// This call fails to find a leader.
		s.Cl.CreateStore(e2e.Patiently(t),
			"orders", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1,n2,n3"}})
		s.Nodes[5].Kill()
		removal := s.StartCommand(t, nil, "cluster", "remove", "n6", "--lost").Says("n2")
		s.Nodes[1].Start()
		removal.Ends(0)
	})
}

// A change is not done while a node that is down lacks its replicas, and a store is not sound while a node
// that is down may have more of its events.
func TestANodeThatIsDownIsNoEvidence(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 5))
		s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{Replicas: 3}))
		s.Create("pair", api.StoreOptions{Nodes: "n1,n5"})
		e2e.Lead(t, s.Cluster, s.Cl, "pair", "n5")
		s.Nodes[4].Kill()
		s.Create("orders", api.StoreOptions{})
		s.StartCommand(t, nil, "cluster", "set", "--replicas", "5").Ends(0, "n5")
		// This call fails to find a leader.
		s.Cl.CreateStore(e2e.Patiently(t), "pair", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1"}})
		s.StartCommand(t, nil, "verify", "pair").Ends(1, api.ReplicaUnknown)
	})
}

// The node whose replica is abandoned was left out of the recovery. It does no harm, and is recovered later.
func TestANodeIsLeftOutWhenAStoreGoesBack(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		n1, n2 := s.Nodes[0], s.Nodes[1]
		s.Create("orders", api.StoreOptions{Nodes: "n1"})
		s.place("orders", "n2")
		s.keepsMoved(n1, 1)
		s.Write("orders", "orders")
		o := s.lose()
		o.forgets = n2
		o.recover("--bring-back", "orders")
		s.Write("orders")
		n2.Start()
		says(t, n2, "quorate recover")
		s.Must(s.Cl.Store("orders").Append(e2e.Patiently(t), "s", []api.NewEvent{{ID: "last", Type: "T"}}, 1))
		o.forgets = nil
		o.recover()
		s.WaitReplicas(s.Cl, "orders", "n2")
		if events := s.events(n2, "orders"); len(events) != 3 || events[2].ID != "last" {
			t.Errorf("the events are %+v", events)
		}
	})
}

// A read that hits damage in the only replica triggers a repair from the replica that has moved away.
func TestAReadHasTheOnlyReplicaRepaired(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 2, "--sleep-after", "1s"))
		n2, files := s.Nodes[1], s.findable("orders", "n1")
		s.place("orders", "n2")
		s.keepsMoved(s.Nodes[0], 1)
		s.Closed("orders")
		files.mustFlip(n2, "MARK-event")
		e2e.Call(s.At(n2), "es.orders.read.all", `{}`, new(api.ReadResponse)) // the answer does not matter
		files.awaitEvents(2, n2)
	})
}

// A reader that is down may have the last copy of a store.
func TestAReaderCountsAsACopy(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		r := addReader(t, testcluster.Start(t, 3), testcluster.Place{})
		s := newSleepers(t, r.Cluster)
		s.Create("single", api.StoreOptions{Nodes: "n1", Readers: api.NodeNames(r.far.Name)})
		o := s.lose("n1", r.far.Name)
		res, err := o.remove("n1", api.MemberRequest{Plan: true})
		if err != nil || len(res.Copies) != 1 || !slices.Equal(res.Copies[0].Unknown, []string{r.far.Name}) {
			t.Errorf("without n1: %+v, %v", res, err)
		}
		if res, err := o.remove(r.far.Name, api.MemberRequest{Plan: true}); err != nil ||
			!slices.Equal(res.Ended, []string{"single"}) {
			t.Errorf("without the reader: %+v, %v", res, err)
		}
	})
}

// A recovery has given a reader the only vote. Its disk is needed, even if the store's record does not name it.
func TestAFormerReaderMayHaveTheOnlyVote(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		r := addReader(t, testcluster.Start(t, 5), testcluster.Place{})
		s := newSleepers(t, r.Cluster)
		s.Create("single", api.StoreOptions{Nodes: "n1", Readers: api.NodeNames(r.far.Name)})
		filesOfStore(t, s.Cl, "single").awaitEvents(1, r.far)
		s.lose("n1").recover()
		s.have(1, "single")
		s.Must(s.Cl.CreateStore(e2e.Patiently(t),
			"single", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1"}}))
		o := s.lose(r.far.Name)
		for _, n := range s.Nodes { // the restart makes the nodes forget what the reader has reported
			n.Stop()
		}
		s.StartAll()
		s.Cl = s.Client()
		res, err := o.remove(r.far.Name, api.MemberRequest{Plan: true})
		if err != nil || !slices.Contains(res.Ended, "single") {
			t.Errorf("without the former reader: %+v, %v", res, err)
		}
	})
}

// A recovery by 0.4.0 ignores replicas that have moved away. Such a replica must not replace the history with
// which the store has continued since, though it has a later term.
func TestAnAbandonedHistoryDoesNotReturn(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		r := addReader(t, testcluster.Start(t, 5), testcluster.Place{})
		s := newSleepers(t, r.Cluster)
		n2, far := s.Node("n2"), api.NodeNames(r.far.Name)
		s.Create("t", api.StoreOptions{Nodes: "n1", Readers: far})
		files := filesOfStore(t, s.Cl, "t")
		files.awaitEvents(1, r.far)
		r.far.Stop()
		for _, node := range []string{"n2", "n1", "n2", "n1", "n2", "n1"} { // each move raises the term
			options := &api.StoreOptions{Nodes: api.NodeNames(node), Readers: far}
			s.Must(s.Cl.CreateStore(e2e.Patiently(t), "t", api.ConfigPutRequest{Options: options}))
			s.WaitReplicas(s.Cl, "t", node)
			s.Write("t")
		}
		s.keepsMoved(n2, 3)
		removed := filepath.Join(n2.Data, "removed")
		s.Must(nil, os.Rename(removed, removed+".hidden"))
		o := s.lose("n1")
		o.recover()
		time.Sleep(time.Minute) // in virtual time
		s.Write("t")
		s.have(2, "t")

		// The reader has the only vote. Its damage forces another recovery.
		s.Must(s.Cl.Store("t").PutSnapshot(e2e.Patiently(t), "s", api.SnapshotPutRequest{Data: []byte(`1`)}))
		r.far.Stop()
		s.Must(nil, os.WriteFile(filepath.Join(filepath.Dir(files.path(r.far)), "damaged.txt"),
			[]byte("a test"), 0o600))
		s.Must(nil, errors.Join(os.RemoveAll(removed), os.Rename(removed+".hidden", removed)))
		o.recover()
		s.have(2, "t")
	})
}

// The log begins with n1 as the only voter. That must not count when n1 gets the log a second time, and
// its source fails meanwhile.
func TestAnInterruptedCopyDoesNotLead(t *testing.T) {
	t.Parallel()
	for _, lost := range []bool{false, true} {
		t.Run(fmt.Sprint("lost=", lost), func(t *testing.T) {
			e2e.Virtual(t, e2e.Never, func(t *testing.T) {
				const events = 600
				s := newSleepers(t, testcluster.Start(t, 3))
				n1, n2 := s.Node("n1"), s.Node("n2")
				s.Cl = client.New(s.Node("n3").Connect())
				store := s.Create("orders", api.StoreOptions{Nodes: "n1"})
				for range events - 1 { // the store has one event already
					s.Must(store.Append(e2e.Patiently(t), "s", []api.NewEvent{{Type: "T"}}, client.Any))
				}
				s.place("orders", "n2")
				s.keepsMoved(n1, 1)
				s.place("orders", "n1")
				for !strings.Contains(n2.Log(), `store=orders change="let in"`) {
					time.Sleep(sweepStep)
				}
				time.Sleep(4 * time.Millisecond) // some of the log has arrived
				if lost {
					o := s.lose("n2")
					time.Sleep(10 * time.Second)
					o.removeAll()
				} else {
					n2.Kill()
					time.Sleep(10 * time.Second)
					n2.Start()
					s.keepsMoved(n2, 1)
				}
				if got := len(s.events(n1, "orders")); got != events {
					t.Errorf("the store has %d of its %d events", got, events)
				}
			})
		})
	}
}
