package cluster

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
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

// recreate gives the deletion an id, so that the client repeats it if its node has just been killed.
func (s *sleepers) recreate(store string) {
	s.Must(s.Cl.DeleteStore(e2e.Patiently(s.T), store, api.ConfigDeleteRequest{RequestID: rand.Text()}))
	s.Create(store, api.StoreOptions{})
}

// TestASuccessorWaitsForAnErasedStream: a consumer that still forgets a stream of a deleted store would forget the
// stream of that name in the next store too. The node that has delivered the notice forgets it.
func TestASuccessorWaitsForAnErasedStream(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Hour)
		holdNotice := func(store string) []api.FetchedEvent {
			st := s.Create(store, api.StoreOptions{})
			e2e.Lead(t, s.Cluster, s.Cl, store, "n3")
			l.ack(l.gets(store + "/1")...)
			s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
			return l.gets(store + "/$erased")
		}
		for _, c := range []struct{ pattern, store string }{{"t-*", "t-0"}, {"u-0", "u-0"}} {
			l.pattern = c.pattern
			held := holdNotice(c.store)
			s.crash(s.Nodes[2])
			s.recreate(c.store)
			hasty := l
			hasty.config = `{"ack_wait_ms":1000}`
			hasty.getsNothing(5 * time.Second)
			if res := l.fetch(0); res.Behind != 1 && c.pattern == c.store {
				t.Errorf("the fetch does not say that the store is behind: %+v", res)
			}
			l.ack(held...)
			l.ack(l.gets(c.store + "/1")...)
		}

		// With no notice in flight, a node that is down holds nothing up.
		s.Nodes[2].Kill()
		s.recreate("u-0")
		l.gets("u-0/1")
	})
}

// TestASuccessorWaitsForAnErasedStore: it does so for any pattern, and under a new leader of config.
func TestASuccessorWaitsForAnErasedStore(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Hour)
		e2e.Lead(t, s.Cluster, s.Cl, api.ConfigStore, "n1")
		s.Create("t-0", api.StoreOptions{})
		l.ack(l.gets("t-0/1")...)
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
		held := l.gets("t-0/$dropped")
		s.Create("t-0", api.StoreOptions{})
		for _, pattern := range []string{"t-0", "t-0*"} {
			other := l
			other.pattern = pattern
			other.getsNothing(3 * time.Second)
		}
		l.ack(held...)
		l.ack(l.gets("t-0/1")...)

		s.Create("t-1", api.StoreOptions{})
		l.ack(l.gets("t-1/1")...)
		s.recreate("t-1")
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-1", api.StoreEraseRequest{Deleted: true}))
		held = l.gets("t-1/$dropped")
		s.Must(s.Cl.Store("t-1").Subscription("mail").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		e2e.Lead(t, s.Cluster, s.Cl, api.ConfigStore, "n2")
		l.getsNothing(3 * time.Second)
		l.ack(held...)
		l.gets("t-1/1")
	})
}

// TestAnErasedStreamWaitsForEventsOfADeletedStore: the node that has delivered them has restarted since.
func TestAnErasedStreamWaitsForEventsOfADeletedStore(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, 20*time.Second)
		s.Create("t-0", api.StoreOptions{})
		e2e.Lead(t, s.Cluster, s.Cl, "t-0", "n3")
		l.gets("t-0/1")
		began := time.Now()
		s.crash(s.Nodes[2])
		s.recreate("t-0")
		s.Must(s.Cl.Store("t-0").EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		l.getsNothing(19*time.Second - time.Since(began))
		l.gets("t-0/$erased")
	})
}

// TestAPausedLeaderDeliversNothingAfterDropped: it has the only replica, so nothing else stops it.
func TestAPausedLeaderDeliversNothingAfterDropped(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, 3*time.Second)
		s.Create("t-0", api.StoreOptions{Nodes: "n3"})
		e2e.Lead(t, s.Cluster, s.Cl, api.ConfigStore, "n1")
		l.gets("t-0/1") // it is due again after the pause
		paused, others := s.At(s.Nodes[2]), looperOf(t, s.At(s.Nodes[0]), "t-*")
		others.config = l.config
		late := make(chan []api.FetchedEvent)
		go func() { // exits when the reply arrives
			var res api.FetchResponse
			err := e2e.Call(paused, "es.cluster.write.fetch.mail",
				`{"stores":"t-0","erasures":true,"wait_ms":9000,"config":`+l.config+`}`, &res)
			if err != nil && !errors.Is(err, api.ErrStoreNotFound) {
				t.Errorf("the fetch has failed: %v", err)
			}
			late <- res.Events
		}()
		others.getsNothing(time.Second)
		s.Nodes[2].Signal(syscall.SIGSTOP)
		_ = e2e.Call(s.At(s.Nodes[0]), "es.config.write.erase.t-0", "{}", new(api.StoreEraseResponse)) // may time out
		others.ack(others.gets("t-0/$dropped")...)
		s.Nodes[2].Signal(syscall.SIGCONT)
		if events := <-late; len(events) > 0 {
			t.Errorf("after $dropped came %+v", events)
		}
	})
}

// TestALeaderThatIsCutOffDeliversNothingAfterDropped: it has the only replica, and does not hear of the erasure.
func TestALeaderThatIsCutOffDeliversNothingAfterDropped(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		nw := testcluster.NewNetwork(t, 3)
		c := testcluster.NewAt(t, nw.Places())
		c.StartAll()
		s := newSleepers(t, c)
		s.Create("t-0", api.StoreOptions{Nodes: "n3"})
		e2e.Lead(t, s.Cluster, s.Cl, api.ConfigStore, "n1")
		others := looperOf(t, s.At(s.Nodes[0]), "t-*")
		others.config = `{"ack_wait_ms":3000}`
		others.gets("t-0/1") // it is due again by the time of the notice
		nw.Hosts[2].Isolate()
		_ = e2e.Call(s.At(s.Nodes[0]), "es.config.write.erase.t-0", "{}", new(api.StoreEraseResponse)) // may time out
		others.ack(others.gets("t-0/$dropped")...)
		var res api.FetchResponse
		err := e2e.Call(s.At(s.Nodes[2]), "es.cluster.write.fetch.mail", `{"stores":"t-0","erasures":true}`, &res)
		if !errors.Is(err, api.ErrNotReady) || !strings.Contains(err.Error(), "which stores are erased") {
			t.Errorf("after $dropped came %+v, %v", res.Events, err)
		}
	})
}

// TestNoFollowerIsDoneAfterAnEmptyRestore: such a store has the erasure, but no subscription that could deliver it.
func TestNoFollowerIsDoneAfterAnEmptyRestore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Hour)
		store, file := s.Cl.Store("t-0"), filepath.Join(t.TempDir(), "backup")
		s.run("store", "create", "t-0")
		s.run("backup", "t-0", file)
		s.Write("t-0")
		l.ack(l.gets("t-0/1")...)
		s.Must(store.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-0", api.ConfigDeleteRequest{}))
		s.run("restore", "t-0", file)
		proof, err := store.Erased(e2e.Patiently(t), api.ErasedRequest{})
		s.Must(proof, err)
		if len(proof.Followers) != 1 || proof.Followers[0].State != api.FollowerUnknown {
			t.Errorf("the followers are %+v", proof.Followers)
		}
	})
}

// TestAckWithoutReceiptAfterFilterChange: the change repeats the attempt, so the ack may refer to either delivery.
func TestAckWithoutReceiptAfterFilterChange(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, 20*time.Second)
		l.pattern = "t-0"
		store := s.Create("t-0", api.StoreOptions{})
		l.gets("t-0/1")
		l.getsNothing(13 * time.Second)
		l.config = `{"ack_wait_ms":20000,"ordered":true}`
		l.gets("t-0/1")
		s.Must(nil, l.send("t-0.write.subscription.ack.mail", `{"positions":[1],"attempts":[1]}`,
			new(api.SubscriptionAckResponse)))
		s.Must(store.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		l.getsNothing(18 * time.Second)
		l.gets("t-0/$erased")

		// If nothing is in flight at the change, the ack can be of only one delivery.
		l.pattern, l.config = "t-1", `{"ack_wait_ms":3600000}`
		store = s.Create("t-1", api.StoreOptions{})
		l.ack(l.gets("t-1/1")...)
		s.Write("t-1")
		l.config = `{"ack_wait_ms":3600000,"ordered":true}`
		l.gets("t-1/2")
		s.Must(nil, l.send("t-1.write.subscription.ack.mail", `{"positions":[2]}`, new(api.SubscriptionAckResponse)))
		s.Must(store.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		l.gets("t-1/$erased")
	})
}

// TestTheLeaseOfDroppedOutlivesAllNodes: so does the delay that a nack has asked for.
func TestTheLeaseOfDroppedOutlivesAllNodes(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Hour)
		crashAll := func() {
			for _, n := range s.Nodes {
				s.crash(n)
			}
		}
		s.Create("t-0", api.StoreOptions{})
		l.ack(l.gets("t-0/1")...)
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
		held := l.gets("t-0/$dropped")
		crashAll()
		s.Create("t-0", api.StoreOptions{})
		for _, pattern := range []string{"t-0", "t-0*", "t-*"} {
			other := l
			other.pattern = pattern
			other.getsNothing(3 * time.Second)
			if res := other.fetch(0); res.Behind != 1 {
				t.Errorf("the fetch of %s does not say that the store is behind: %+v", pattern, res)
			}
		}
		l.ack(held...)
		l.ack(l.gets("t-0/1")...)

		l.pattern, l.config = "u-0", `{"ack_wait_ms":1000}`
		s.Create("u-0", api.StoreOptions{})
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "u-0", api.StoreEraseRequest{}))
		held, began := l.gets("u-0/$dropped"), time.Now()
		l.ask("nack", fmt.Sprintf(`{"receipts":[%q],"delay_ms":60000}`, held[0].Receipt), new(api.AckResponse))
		crashAll()
		l.getsNothing(55*time.Second - time.Since(began))
		if again := l.gets("u-0/$dropped"); again[0].Attempt != 2 {
			t.Errorf("the second delivery is attempt %d", again[0].Attempt)
		}
	})
}

// TestDroppedNeverRacesWithASuccessor: of two fetches with one name, only one owes the notice.
func TestDroppedNeverRacesWithASuccessor(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Hour)
		l.gets()
		for i := range 20 {
			store := fmt.Sprint("t-", i)
			s.Must(s.Cl.CreateStore(e2e.Patiently(t), store, api.ConfigPutRequest{}))
			s.Must(s.Cl.EraseStore(e2e.Patiently(t), store, api.StoreEraseRequest{}))
			s.Create(store, api.StoreOptions{})
			other := looperOf(t, s.At(s.Nodes[i%len(s.Nodes)]), store)
			other.config = l.config
			raced := make(chan []api.FetchedEvent)
			go func() { raced <- other.fetch(0).Events }() // exits when the reply arrives
			got := append(l.fetch(0).Events, <-raced...)
			var notice, event bool
			for _, e := range got {
				notice = notice || e.Store == store && e.Position == 0
				event = event || e.Store == store && e.Position > 0
			}
			if notice && event {
				t.Fatalf("these were in flight together: %+v", got)
			}
			if len(got) > 0 {
				l.ack(got...)
			}
		}
	})
}

// TestARestoreRestartsAConsumerAsItEnds: the consumer gets nothing from the subscription that the backup has.
func TestARestoreRestartsAConsumerAsItEnds(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Hour)
		store := s.Create("t-0", api.StoreOptions{})
		l.ack(l.gets("t-0/1")...)
		var file bytes.Buffer
		s.Must(store.Backup(e2e.Patiently(t), &file, client.BackupOptions{}))
		backup, err := client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len()))
		s.Must(backup, err)
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
		l.ack(l.gets("t-0/$dropped")...)
		nc := s.At(s.Nodes[0])
		deletes, err := nc.SubscribeSync("es.*.write.subscription.delete.mail")
		s.Must(deletes, err)
		for _, name := range []string{"t-0", "t-copy"} {
			var restarted []string
			s.Must(nil, client.New(nc).Restore(e2e.Patiently(t), name, backup,
				client.RestoreOptions{Subscriptions: func(names, _ []string) { restarted = names }}))
			if late, _, _ := deletes.Pending(); late > 0 || !slices.Equal(restarted, []string{"mail"}) {
				t.Errorf("%s: %v are restarted, %d of them after the store has opened", name, restarted, late)
			}
			l.ack(l.gets(name + "/1")...)
		}
	})
}

// TestAnOldErasureSparesADeletedStore: it may be restored with its subscription.
func TestAnOldErasureSparesADeletedStore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Hour)
		l.pattern = "t-0"
		s.Create("t-0", api.StoreOptions{})
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
		s.Create("t-0", api.StoreOptions{})
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-0", api.ConfigDeleteRequest{}))
		err := l.send("cluster.write.fetch.mail", `{"stores":"t-0","erasures":true}`, new(api.FetchResponse))
		if !errors.Is(err, api.ErrStoreNotFound) {
			t.Errorf("the fetch ends with %v", err)
		}
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{Deleted: true}))
		l.gets("t-0/$dropped")
	})
}
