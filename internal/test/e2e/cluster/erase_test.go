package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestErase(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x := newEraser(t, testcluster.Start(t, 3))
		for _, store := range []string{"people", "others"} {
			x.CreateStore(x.cl, store)
		}
		for _, who := range []string{"ANNA", "BERT", "CARL"} {
			x.person("people", who)
		}
		x.person("others", "DORA")
		for _, n := range x.Nodes {
			x.finds("ANNA", n, ".wal", "store.db")
		}
		x.run(0, "stream erase others DORA_name_") // this moves the log entries of other stores
		for _, n := range x.Nodes {
			x.finds("ANNA", n, "raft.db")
		}
		x.run(0, "subscription create people mail")
		x.run(0, "subscription fetch people mail")
		x.run(0, "subscription nack people mail 1 --park --reason ANNA_reason_")
		x.run(1, "stream erase people mistyped", "nothing was erased")
		x.run(1, "stream erase people ANNA_name_ --expected-version 4", "is at version 0")
		x.run(1, "stream erased people ANNA_name_", "was not erased")
		x.run(0, "stream erase people ANNA_name_", "ANNA_name_ is deleted forever.\nn1  gone from every file\n"+
			"n2  gone from every file\nn3  gone from every file\nBackups that were made before 20")
		x.findsNothing("ANNA", x.Nodes...)

		// A write that arrives after the erasure reaches no file.
		x.run(1, `append people ANNA_name_ Joined "ANNA_late_"`, "was erased")
		x.run(1, `snapshot put people ANNA_name_ 0 "ANNA_late_"`, "was erased")
		x.run(0, "stream erase people ANNA_name_ --wait 0s --json", `"changed":false`)
		x.findsNothing("ANNA", x.Nodes...)

		// A node is down.
		n3 := x.Nodes[2]
		n3.Stop()
		x.run(1, "stream erase people BERT_name_", "n2  gone from every file\nn3  down since ",
			"it erases when it is back")
		x.findsNothing("BERT", x.Nodes[:2]...)
		x.finds("BERT", n3, "store.db")
		n3.Start()
		x.awaitGone("people", "BERT")
		x.run(0, "stream erased people", fmt.Sprintf("%x", api.StreamHash("BERT_name_")))
		x.WaitSame("people")
		x.run(0, "read people CARL_name_", "CARL_data_")

		// A replica is damaged, and goes to removed/.
		n3.Stop()
		record, err := x.cl.StoreRecord(x.ctx, "people")
		x.must(nil, err)
		x.must(nil, os.WriteFile(filepath.Join(n3.Data, "stores", fmt.Sprint(record.ID, "-1"), "damaged.txt"),
			[]byte("in CARL_name_"), 0o600))
		n3.Start()
		x.run(0, "stream erase people CARL_name_ --wait 0s")
		x.awaitGone("people", "CARL")
		for _, n := range x.Nodes {
			if bad := regexp.MustCompile(`.*(ANNA|BERT|differs).*`).FindString(n.Log()); bad != "" {
				t.Errorf("%s has logged: %s", n.Name, bad)
			}
		}
	})
}

// Nodes that had a replica erase it without being asked, including a node that is down at the time.
func TestEraseWhereReplicasWere(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x := newEraser(t, testcluster.Start(t, 3))
		x.CreateStore(x.cl, "people")
		x.person("people", "ANNA")
		x.WaitSame("people")
		x.run(0, "store update people --nodes n1")
		for _, n := range x.Nodes[1:] {
			x.finds("ANNA", n, "removed/", ".wal")
		}
		x.Nodes[2].Kill()
		x.run(0, "stream erase people ANNA_name_ --wait 0s")
		x.awaitNothing("ANNA", x.Nodes[:2]...)
		x.Nodes[2].Start()
		x.awaitNothing("ANNA", x.Nodes[2])
		x.awaitGone("people", "ANNA")
	})
}

// A node is away while streams are erased and their stores are deleted.
func TestEraseAndDeleteWhileANodeIsAway(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x, backup := newEraser(t, testcluster.Start(t, 3)), t.TempDir()+"/forgotten.qbk"
		people := map[string]string{"deleted": "ANNA", "recreated": "BERT", "moved": "CARL", "forgotten": "DORA"}
		for store, who := range people {
			x.CreateStore(x.cl, store)
			x.person(store, who)
			x.person(store, "STAYS"+who[:1])
			x.WaitSame(store)
		}
		x.run(0, "backup forgotten "+backup)
		n3 := x.Nodes[2]
		x.run(0, "store update moved --nodes n1,n2")
		x.finds("CARL", n3, "removed/")
		n3.Stop()
		forgotten, err := x.cl.StoreRecord(x.ctx, "forgotten")
		x.must(nil, err)
		// Delete each store at once, so that the running nodes have no time to scrub it either.
		for store, who := range people {
			x.must(x.cl.Store(store).EraseStream(x.ctx, who+"_name_", api.EraseRequest{}))
			x.must(x.cl.DeleteStore(x.ctx, store, api.ConfigDeleteRequest{}))
		}
		x.run(0, "store create recreated")
		x.awaitNothing("(ANNA|BERT|CARL|DORA)", x.Nodes[:2]...)
		asked := time.Now()
		x.run(1, "stream erased deleted ANNA_name_ --wait 20s", "n2  gone", "n3  down")
		if waited := time.Since(asked); waited < 20*time.Second {
			t.Errorf("stream erased gave up on the node that is down after %v", waited)
		}
		if said := x.run(0, "restore known "+backup); strings.Contains(said, "may be back") {
			t.Errorf("with two of three replicas: %s", said)
		}
		x.run(1, "read known DORA_name_")
		x.must(x.cl.DeleteStore(x.ctx, "known", api.ConfigDeleteRequest{}))
		for _, n := range x.Nodes[:2] {
			folders, _ := filepath.Glob(filepath.Join(n.Data, "removed", fmt.Sprint(forgotten.ID, "-*")))
			x.must(nil, os.RemoveAll(folders[0]))
		}

		n3.Start()
		x.awaitNothing("(ANNA|BERT|CARL)", n3)
		for _, who := range []string{"STAYSA", "STAYSB", "STAYSC"} {
			x.finds(who, n3, "removed/")
		}
		x.run(0, "stream erased deleted ANNA_name_ --wait 1m", "n3  gone")
		x.run(1, "stream erased recreated BERT_name_ --wait 1m", "n3  gone")
		x.run(1, "stream erased forgotten DORA_name_ --wait 1m", fmt.Sprint("n3  kept: removed/", forgotten.ID, "-"))
		var left struct {
			LeftOut client.LeftOut `json:"left_out"`
		}
		x.must(nil, json.Unmarshal([]byte(x.run(0, "restore forgotten -q --json "+backup)), &left))
		if len(left.LeftOut.Unknown) == 0 {
			t.Errorf("the restore has believed one replica of three: %+v", left)
		}
	})
}

// Of the replicas that answer, one has missed an erasure, and the other had it only in its log.
func TestEraseAndDeleteBeforeAFlush(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x, backup := newEraser(t, testcluster.Start(t, 5)), t.TempDir()+"/shop.qbk"
		x.run(0, "store create shop --nodes n3,n4,n5 --leaders n3")
		x.person("shop", "ANNA")
		x.run(0, "backup shop "+backup)
		n3, n4, n5 := x.Nodes[2], x.Nodes[3], x.Nodes[4]
		x.finds("ANNA", n4, "store.db")
		x.finds("ANNA", n5, "store.db")
		n5.Stop()
		x.must(x.cl.Store("shop").EraseStream(x.ctx, "ANNA_name_", api.EraseRequest{}))
		n4.Kill()
		x.must(x.cl.StoreRecord(x.ctx, "shop"))          // the config store has a leader
		x.run(1, "store delete shop", "outcome_unknown") // only n3 carries it out
		n3.Stop()
		for _, n := range []*testcluster.Node{n4, n5} {
			n.Start()
			x.finds("ANNA", n, "removed/")
		}
		if said := x.run(0, "restore then "+backup); !strings.Contains(said, "may be back") {
			x.run(1, "read then ANNA_name_") // n4 has flushed in time
		}
	})
}

// All nodes lose power at some point of a scrub under load, and again after they have reported "gone".
// Nothing acknowledged is lost, and nothing erased comes back.
func TestEraseThroughPowerCuts(t *testing.T) {
	t.Parallel()
	disks, c := onDisks(t)
	c.StartAll()
	x := newEraser(t, c)
	c.CreateStore(x.cl, "orders")
	clients := testcluster.NewClients(c, "orders", 3, 2)
	c.CreateStore(x.cl, "people")
	rounds := 1
	if e2e.Soaking {
		rounds = 12
	}
	for round := range rounds {
		who := fmt.Sprintf("ANNA%02d", round)
		x.person("people", who)
		x.must(x.cl.Store("people").Append(x.ctx, "stays", []api.NewEvent{{Type: "T"}}, int64(round-1)))
		clients.Start()
		x.must(x.cl.Store("people").EraseStream(x.ctx, who+"_name_", api.EraseRequest{}))
		clients.WaitAcks(5 + 8*round)
		powerCut(t, disks, c.Nodes)
		clients.Stop()
		c.WaitReady()
		x.awaitGone("people", who)
		powerCut(t, disks, c.Nodes)
		x.findsNothing(who, c.Nodes...)
		c.WaitReady()
		clients.Check()
		x.run(0, "stream list people", fmt.Sprint("version ", round))
	}
}

func TestEraseAmongAThousandStores(t *testing.T) {
	e2e.Soak(t)
	x := newEraser(t, testcluster.StartOnDisk(t, 3))
	for i := range 1000 {
		x.CreateStore(x.cl, fmt.Sprint("s", i))
		x.person(fmt.Sprint("s", i), "BERT")
	}
	x.person("s7", "ANNA")
	x.finds("ANNA", x.Nodes[0], ".wal", "store.db")
	began := time.Now()
	x.run(0, "stream erase s7 ANNA_name_") // the command fails if the erasure takes more than a minute
	t.Logf("one stream: %v", time.Since(began))
	x.findsNothing("ANNA", x.Nodes...)
	began = time.Now()
	for i := range 1000 {
		x.must(x.cl.Store(fmt.Sprint("s", i)).EraseStream(x.ctx, "BERT_name_", api.EraseRequest{}))
	}
	for i := range 1000 {
		testcluster.Eventually(t, "it is gone", func() error {
			if res, err := x.cl.Store(fmt.Sprint("s", i)).Erased(x.ctx, api.ErasedRequest{}); err != nil || !res.Gone {
				return fmt.Errorf("%+v, %v", res, err)
			}
			return nil
		})
	}
	t.Logf("one stream in each store: %v", time.Since(began))
	x.findsNothing("BERT", x.Nodes...)
}

// Scrub passes run every two seconds. They scrub what 0.2.0 has deleted, and 0.2.0 can read the files
// that they leave.
func TestErasePassesOnDataOfAnEarlierRelease(t *testing.T) {
	e2e.Soak(t)
	old := testcluster.Released(t, testcluster.OldRelease)
	hasty := testcluster.BinaryWith(t,
		testcluster.Edit{File: "stores/scrub/scrub.go", Old: "15 * time.Minute", New: "2 * time.Second"})
	c := testcluster.New(t, 3)
	c.Use(old) // a cluster that this build has formed cannot go back
	c.StartAll()
	c.WaitReady()
	x := newEraser(t, c)
	restart := func(binary string) {
		for _, n := range c.Nodes {
			n.Stop()
		}
		c.Use(binary)
		c.StartAll()
	}
	restart(hasty)
	c.WaitReady()
	c.CreateStore(x.cl, "people")
	x.run(0, `append people a T "ANNA_data_"`)
	x.run(0, `append people b T "BERT_data_"`)
	x.run(0, "stream delete people a")
	x.awaitNothing("ANNA", c.Nodes...)
	restart(old)
	x.run(0, "read people b", "BERT_data_")
	x.run(0, "stream delete people b")
	restart(hasty)
	x.awaitNothing("(ANNA|BERT)", c.Nodes...)
	for _, n := range c.Nodes {
		if strings.Contains(n.Log(), "damaged") {
			t.Errorf("%s has met damage", n.Name)
		}
	}
}

func TestEraseAndRestore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x, dir := newEraser(t, testcluster.Start(t, 1)), t.TempDir()
		old, chain, full, record := dir+"/old.qbk", dir+"/chain.qbk", dir+"/full.qbk", dir+"/erased.json"
		x.CreateStore(x.cl, "people")
		for _, who := range []string{"ANNA", "BERT", "CARL"} {
			x.person("people", who)
		}
		x.run(0, "backup people "+old)
		x.run(0, "backup people "+chain)
		x.run(0, `append people ANNA_name_ Moved "ANNA_data_"`)
		x.run(0, `append people CARL_name_ Moved 1`)
		x.run(0, "stream erase people ANNA_name_ --wait 0s")
		x.run(0, "backup --continue "+chain)
		x.run(0, "backup people "+full)
		x.run(0, "restore people --check --json "+full, `"format":2`)
		x.run(0, "stream erase people BERT_name_ --wait 0s")
		x.must(nil, os.WriteFile(record, []byte("\ufeff"+x.run(0, "stream erased people --json")), 0o600))
		x.run(0, "restore people --check "+old+" --erased "+record, "would leave out 2 erased streams")
		restores := func(x *eraser, store, from, want string, unsure bool) {
			t.Helper()
			said := x.run(0, "restore "+store+" "+from, "The restore left out ")
			got := regexp.MustCompile(`[A-Z]{4}`).FindAllString(x.run(0, "stream list "+store), -1)
			if strings.Join(got, " ") != want || strings.Contains(said, "may be back") != unsure ||
				strings.Contains(said, "ANNA") {
				t.Errorf("%s has %v, want %s; the restore has said:\n%s", store, got, want, said)
			}
		}
		restores(x, "beside", old, "CARL", false)
		x.run(0, "stream erased people --wait 1m")
		x.awaitGone("beside", "ANNA")
		x.must(x.cl.DeleteStore(x.ctx, "people", api.ConfigDeleteRequest{}))
		restores(x, "people", old, "CARL", false)
		x.run(1, "stream erase people CARL_name_", "kept: removed/", "delete that by hand")

		y := newEraser(t, testcluster.Start(t, 1))
		restores(y, "full", full, "BERT CARL", true)
		y.findsNothing("ANNA", y.Nodes...)
		restores(y, "chain", chain, "BERT CARL", true)
		restores(y, "early", chain+" --up-to 2", "BERT", true)
		restores(y, "between", chain+" --up-to 4", "BERT CARL", true)
		restores(y, "recorded", old+" --erased "+record, "CARL", true)
		y.run(2, "restore bad "+old+" --erased "+old, "--erased")
		y.awaitNothing("ANNA", y.Nodes...)
	})
}

// TestAnAbandonedRestoreLeavesNothing: it has sent the events of an erased stream, and not yet the erasure.
func TestAnAbandonedRestoreLeavesNothing(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x, file := newEraser(t, testcluster.Start(t, 3)), new(bytes.Buffer)
		x.CreateStore(x.cl, "shop")
		x.person("shop", "ANNA")
		x.must(x.cl.Store("shop").Backup(x.ctx, file, client.BackupOptions{}))
		x.run(0, "stream erase shop ANNA_name_")
		x.findsNothing("ANNA", x.Nodes...)
		backup, err := client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len()))
		x.must(nil, err)
		ctx, cancel := context.WithCancel(x.ctx)
		defer cancel()
		err = x.cl.Restore(ctx, "then", backup, client.RestoreOptions{Progress: func(p client.BackupProgress) {
			if p.Events > 0 {
				cancel()
			}
		}})
		if err == nil {
			t.Fatal("the restore has ended")
		}
		testcluster.Eventually(t, "n3 has logged the events", func() error {
			if len(x.search("ANNA", x.Nodes[2])) == 0 {
				return errors.New("no file has them")
			}
			return nil
		})
		x.Nodes[2].Kill() // before it flushes
		x.run(0, "store delete then")
		x.awaitNothing("ANNA", x.Nodes[:2]...)
		x.Nodes[2].Start()
		x.awaitNothing("ANNA", x.Nodes...)
	})
}

func TestEraseAtAReader(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		x := newEraser(t, testcluster.Start(t, 3))
		far := x.Add()
		far.Start()
		x.Change(x.cl, "add", far.Name, api.MemberRequest{Reader: new(true)})
		x.CreateStore(x.cl, "people")
		x.person("people", "ANNA")
		x.run(0, "store update people --readers "+far.Name)
		x.finds("ANNA", far, "store.db")
		x.run(0, "stream erase people ANNA_name_ --wait 0s")
		x.awaitGone("people", "ANNA")
	})
}
