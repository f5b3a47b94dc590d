package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// restoredProofs is a shell whose cluster has the stores t-1 and t-2, and in which $NEW is an empty one.
type restoredProofs struct {
	*e2e.ReaderShell
	fresh *testcluster.Cluster
}

func startRestoredProofs(t *testing.T) restoredProofs {
	t.Parallel()
	old, fresh := testcluster.Start(t, 1), testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+old.Nodes[0].URL(), "NEW=--server="+fresh.Nodes[0].URL())
	sh.Install("nats", e2e.NATSCLI(t))
	sh.Paste("for s in t-1 t-2; do quorate store create $s; quorate append $s p T 1; done")
	return restoredProofs{sh, fresh}
}

const fetchAsCRM = `req es.cluster.write.fetch.crm '{"stores":"t-*","erasures":true,"wait_ms":10000}'` + "\n"

// awaits checks that the new cluster's proof of the store's erasure fails because of the follower.
func (p restoredProofs) awaits(store, follower string) {
	p.T.Helper()
	p.PasteSaying("quorate $NEW store erased "+store+` --wait 1m >/dev/null
		quorate $NEW store erased `+store+" --followers --wait 1s || echo it fails", follower, "it fails")
}

func TestARestoredProofAwaitsTheStoresOwnFollowers(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`quorate subscription create t-1 mailer; quorate backup --all log --keep-for 1d
		nats req es.t-1.write.subscription.fetch.mailer '{"erasures":true}'
		quorate store erase t-1; quorate backup --all log; quorate $NEW restore --all log`)
	p.awaits("t-1", "mailer")
	p.Paste(`quorate $NEW subscription delete t-1 mailer; quorate $NEW restore --all log
		quorate $NEW store erased t-1 --followers --wait 1m`)
}

func TestARestoreToATimeKeepsLaterFollowers(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`quorate backup --all log --keep-for 1d; date '+%F %T.%6N' > then; nats ` + fetchAsCRM +
		`quorate store erase t-1; quorate backup --all log; quorate $NEW restore --all log --up-to "$(cat then)"`)
	p.awaits("t-1", "crm")
}

func TestARestoreToATimeAwaitsASubscriptionThatWasDeletedLater(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`quorate subscription create t-1 mailer
		nats req es.t-1.write.subscription.fetch.mailer '{"erasures":true}'
		quorate backup --all dir; date '+%F %T.%6N' > then
		quorate subscription delete t-1 mailer; quorate append t-1 q T 2; quorate backup --all dir --continue
		quorate $NEW restore --all dir --up-to "$(cat then)"; quorate $NEW stream erase t-1 p
		quorate $NEW stream erased t-1 p --followers --wait 1s || echo it fails`, "began after the point", "it fails")
}

// TestErasuresAreRepeatedWhateverTheIncarnation: the new cluster numbers the stores differently.
func TestErasuresAreRepeatedWhateverTheIncarnation(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`for s in t-1 t-2; do quorate store erase $s; quorate store create $s; quorate append $s p T 1; done
		quorate store create t-3; quorate store delete t-3; quorate store create t-3; quorate append t-3 p T 1
		quorate backup --all dir; quorate $NEW restore --all dir --stores t-1`)
	p.PasteSaying(`quorate $NEW store erase t-1 --incarnation 2 2>&1 || echo it fails`, "is restored as", "it fails")
	p.PasteSaying(`quorate $NEW store create t-3; quorate $NEW store erase t-3; quorate $NEW restore --all dir
		quorate $NEW store info t-3 || echo it stays out`, "it stays out")
}

func TestACopyThatReplacesItsOriginalHasItsErasures(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`quorate append t-1 ann T '"secret"'; quorate store copy t-1 then
		quorate stream erase t-1 ann; quorate store delete t-1; quorate store copy then t-1`)
	if out := p.Paste("quorate export t-1"); strings.Contains(out, "secret") || !strings.Contains(out, `"stream":"p"`) {
		t.Errorf("the store has %s", out)
	}
	// A later store of the name may be a stranger's.
	p.PasteSaying(`quorate stream erase t-1 p --wait 0s; quorate store delete t-1
		quorate store copy then t-1 2>&1
		quorate export t-1`, "an earlier store t-1 has erased streams", `"stream":"p"`)
	// The copy does not record its original if it has used that one's incarnation number.
	p.PasteSaying(`quorate store create copy; quorate store copy t-2 copy
		quorate stream erase t-2 p; quorate store delete t-2; quorate store copy copy t-2 2>&1`,
		"an earlier store t-2 has erased streams")
}

func TestAFollowerWithoutItsUserCountsInTheStoresOfEachRun(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`quorate auth add crm --role writer --store 't-*'; nats --creds crm.creds ` + fetchAsCRM +
		`quorate auth remove crm; quorate backup --all dir
		quorate $NEW restore --all dir --stores t-1; quorate $NEW restore --all dir
		quorate $NEW store delete t-2; quorate $NEW store erase t-2 --deleted`)
	p.awaits("t-2", "crm")
}

// TestAConsumerThatTheBackupLacksOwesEarlierErasures: it may have read the erased store in the old cluster.
func TestAConsumerThatTheBackupLacksOwesEarlierErasures(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`quorate backup --all dir; quorate $NEW restore --all dir; quorate $NEW store erase t-1
		nats $NEW ` + fetchAsCRM)
	p.awaits("t-1", "crm")
}

// TestAnUnfinishedRestoreProvesNothingAndDropsNothing: the erased name may be that of a store that is yet to come.
func TestAnUnfinishedRestoreProvesNothingAndDropsNothing(t *testing.T) {
	p := startRestoredProofs(t)
	restore := func(request string) { p.Paste("nats $NEW req es.config.write.restore '" + request + "'") }
	restore(`{"origin":"old","ended":[{"store":"t-1","incarnation":1,"time":"2026-01-02T03:04:05Z",` +
		`"erased":1,"erased_at":"2026-01-02T03:04:05Z"}]}`)
	p.awaits("t-1", "the restore of the cluster is unfinished")
	const fetch = `nats $NEW req --timeout 1m es.cluster.write.fetch.crm ` +
		`'{"stores":"t-*","erasures":true,"config":{"ack_wait_ms":100},"wait_ms":%d}'`
	if out := p.Paste(fmt.Sprintf(fetch, 3000)); !strings.Contains(out, `"events":[]`) {
		t.Errorf("during the restore, a consumer gets %s", out)
	}
	restore(`{"finished":true}`)
	p.PasteSaying(fmt.Sprintf(fetch, 40_000), "$dropped")
}

// TestARestoredClusterSkipsNoErasureOfAStream: a consumer may have had a stream that is younger than the backup.
func TestARestoredClusterSkipsNoErasureOfAStream(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`quorate backup --all dir; quorate $NEW restore --all dir
		quorate $NEW store create t-3; quorate $NEW append t-3 ann T 1; quorate $NEW stream erase t-3 ann
		quorate $NEW subscription create t-3 mailer --ack-wait 100ms
		nats $NEW req --timeout 1m es.t-3.write.subscription.fetch.mailer '{"erasures":true,"wait_ms":40000}'`,
		"$erased")
}

// consumes has the consumer crm of the pattern acknowledge what it gets, until it has got the event.
func (p restoredProofs) consumes(server, pattern, store, typ string) {
	p.T.Helper()
	testcluster.Eventually(p.T, "crm gets "+typ+" of "+store, func() error {
		var page api.FetchResponse
		out := p.Paste(fmt.Sprintf(`nats %s req --raw --timeout 1m es.cluster.write.fetch.crm `+
			`'{"stores":%q,"erasures":true,"config":{"ack_wait_ms":2000},"wait_ms":1000}'`, server, pattern))
		if err := json.Unmarshal([]byte(out), &page); err != nil {
			return err
		}
		missing := fmt.Errorf("it gets %s", out)
		for _, e := range page.Events {
			acked := p.Paste(fmt.Sprintf(`nats %s req --raw --timeout 1m es.cluster.write.ack.crm '{"receipts":[%q]}'`,
				server, e.Receipt))
			if e.Store == store && e.Type == typ && strings.Contains(acked, `"done":1`) {
				missing = nil
			}
		}
		return missing
	})
}

// TestAStoreThatIsRestoredAfterItsPredecessorWasDropped: the consumer has forgotten both.
func TestAStoreThatIsRestoredAfterItsPredecessorWasDropped(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste("quorate store erase t-2; quorate store create t-2; quorate append t-2 q Later 1")
	p.consumes("", "t-*", "t-2", "Later")
	p.PasteSaying(`quorate backup --all dir; mv dir/t-2/*.backup .
		quorate $NEW restore --all dir 2>&1 || true`, "NOT RESTORED")
	p.consumes("$NEW", "t-*", "t-2", api.DroppedType)
	p.PasteSaying("mv *.backup dir/t-2; quorate $NEW restore --all dir 2>&1", "consumer crm begins again")
	p.consumes("$NEW", "t-*", "t-2", "Later")
}

func TestALaterRunOfARestoreUndoesNoStartOver(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste("quorate append t-2 q Last 1")
	p.consumes("", "t-*", "t-2", "Last")
	p.Paste(`quorate backup --all dir; quorate $NEW restore --all dir --stores t-1
		quorate $NEW subscription delete 't-*' crm`)
	p.consumes("$NEW", "t-*", "t-1", "T")
	p.PasteSaying("quorate $NEW restore --all dir 2>&1", "store t-2: consumer crm begins again")
	p.consumes("$NEW", "t-*", "t-2", "Last")
}

func TestAConsumerOfAnotherPatternGetsAllOfACopy(t *testing.T) {
	p := startRestoredProofs(t)
	p.consumes("", "t-*", "t-1", "T")
	p.Paste("quorate store copy t-1 staging-1")
	p.consumes("", "staging-*", "staging-1", "T")
}

// TestAStoreThatIsRestoredEmptyProvesNothing: the consumer has had the erased stream in the old cluster.
func TestAStoreThatIsRestoredEmptyProvesNothing(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`quorate store create t-3; nats `+fetchAsCRM+
		`quorate backup --all log --keep-for 1d; date '+%F %T.%6N' > then
		quorate append t-3 ann T 1; quorate stream erase t-3 ann; quorate backup --all log
		quorate $NEW restore --all log --up-to "$(cat then)"; quorate $NEW follower list
		quorate $NEW stream erased t-3 ann --followers || echo it fails`,
		"unknown in 1 store", "restored without events", "it fails")
}

func TestErasuresThatAFollowerIsNotToldOf(t *testing.T) {
	p := startRestoredProofs(t)
	p.consumes("", "t-*", "t-2", "T")
	p.PasteSaying(`quorate stream erase t-2 p --wait 0s; quorate store delete t-2
		quorate store create t-2; quorate append t-2 q Later 1
		quorate stream erased t-2 2>&1`, "not checked: the erasures of incarnation 1")
	p.consumes("", "t-*", "t-2", "Later")
	p.Paste("quorate store erase --deleted t-2 --wait 0s")
	testcluster.Eventually(t, "the list shows the erasure", func() error {
		out := p.Paste(`nats req es.cluster.write.fetch.crm '{"stores":"t-*","erasures":true}'; quorate follower list`)
		if !strings.Contains(out, "unknown in 1 store") {
			return errors.New(out)
		}
		return nil
	})
	p.PasteSaying("quorate subscription delete 't-*' crm 2>&1", "the follower crm stays")
	p.PasteSaying("quorate follower delete crm", "not known to have followed erasures in 1 store")
}

func TestNoFollowerHasDataOfAStoreWithoutEvents(t *testing.T) {
	p := startRestoredProofs(t)
	out := p.Paste(`quorate store create t-3; nats ` + fetchAsCRM + `quorate stream metadata t-3 ann --max-count 5
		quorate stream erase t-3 ann --followers; quorate follower list`)
	if strings.Contains(out, "unknown") {
		t.Error(out)
	}
}

// t-3 is new to the backup, and t-2 is deleted in it. t-4 has been in the second cluster before its restore. The third
// cluster continues the second.
func TestAStoreThatIsYoungerThanTheBackupGetsAnotherIncarnation(t *testing.T) {
	p := startRestoredProofs(t)
	third := "--server=" + testcluster.Start(t, 1).Nodes[0].URL()
	create := func(server, store string) (incarnation uint64) {
		p.Paste(fmt.Sprintf("quorate %s store create %s; quorate %[1]s append %[2]s p T 1", server, store))
		fmt.Sscan(p.Paste(fmt.Sprintf("quorate %s store info %s --json | jq .incarnation", server, store)),
			&incarnation)
		return incarnation
	}
	refuses := func(server, store string, lost uint64) uint64 {
		t.Helper()
		got := create(server, store)
		if got <= lost {
			t.Errorf("store %s has incarnation %d, and had %d", store, got, lost)
		}
		p.PasteSaying(fmt.Sprintf("! quorate %s read %s --incarnation %d --from 1", server, store, lost),
			"position_unknown")
		return got
	}
	p.Paste(`quorate $NEW store create t-4; quorate $NEW store delete t-4; quorate store delete t-2
		quorate backup --all dir; quorate $NEW restore --all dir; quorate store create t-4; quorate store delete t-4
		quorate $NEW backup --all second; quorate ` + third + " restore --all second")
	for _, store := range []string{"t-2", "t-3", "t-4"} {
		last := refuses(third, store, refuses("$NEW", store, create("", store)))
		if p.Paste("quorate " + third + " store delete " + store); create(third, store) != last+1 {
			t.Errorf("store %s does not count on by 1", store)
		}
	}
}

func TestACopyDoesNotPassForALostStore(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`quorate backup --all dir; quorate $NEW restore --all dir
		quorate $NEW store copy t-1 t-3; quorate $NEW restore t-4 dir --from t-1
		quorate $NEW read t-1 --incarnation 1 --from 1
		quorate $NEW read t-3 --incarnation $(quorate $NEW store info t-1 --json | jq .incarnation) --from 1`)
	for _, store := range []string{"t-3", "t-4"} {
		p.PasteSaying("! quorate $NEW read "+store+" --incarnation 1 --from 1", "position_unknown")
	}
}

func TestAnErasureOfALostIncarnationIsRefused(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`quorate store erase t-2; quorate backup --all dir; quorate $NEW restore --all dir
		quorate $NEW store create t-2; quorate $NEW store erase t-2 --incarnation 1
		! quorate $NEW store erase t-2 --incarnation 2`, "no record of incarnation 2 of store t-2")
}

func TestAnErasedStandInDoesNotHideTheRestoredStore(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`quorate backup --all dir; quorate $NEW restore --all dir --stores t-1
		quorate $NEW store create t-2; quorate $NEW store delete t-2; quorate $NEW restore --all dir --stores t-2
		quorate $NEW store erase --deleted t-2; ! quorate $NEW store erase t-2 --incarnation 1`,
		"known here only from a backup")
}

func TestAHugeIncarnationDoesNotBlockARestore(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`nats req es.config.write.put.odd '{"same_as":[{"incarnation":9000000000000000,"position":0}]}'
		quorate store delete odd; quorate backup --all dir; quorate $NEW restore --all dir`, "Restored 2 of 2 stores")
}

func TestAViewOfALostStoreIsListedByItsStandIn(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste("quorate backup --all dir; quorate $NEW restore --all dir; quorate $NEW store create t-3")
	run := func() client.ViewStatus {
		t.Helper()
		v := &client.View{
			Store: p.fresh.Client().Store("t-3"), Name: "crm",
			Load: func(context.Context) (client.Checkpoint, error) {
				return client.Checkpoint{Incarnation: 1, Position: 1}, nil
			},
			Apply: func(context.Context, client.Batch) error { return errors.New("it has continued") },
		}
		if err := v.CatchUp(t.Context()); !errors.Is(err, client.ErrStoreRecreated) {
			t.Fatal(err)
		}
		return v.Status()
	}
	if err := run().ReportErr; !strings.Contains(fmt.Sprint(err), "a store without events lists no view") {
		t.Error(err)
	}
	p.Paste("quorate $NEW append t-3 p T 1")
	if err := run().ReportErr; err != nil {
		t.Error(err)
	}
	p.PasteSaying("quorate $NEW subscription list t-3", "crm")
}

func TestAStoreThatASecondRunAddsKeepsItsReaders(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste(`quorate backup --all log --keep-for 1d; date '+%F %T.%6N' > then
		quorate store create t-3; quorate append t-3 p T 1; quorate backup --all log
		quorate $NEW restore --all log --up-to "$(cat then)"; quorate $NEW restore --all log --stores t-3
		quorate $NEW read t-3 --incarnation 1 --from 1`)
}

func TestATenantThatMovesIntoARestoredClusterKeepsItsReaders(t *testing.T) {
	p := startRestoredProofs(t)
	p.Paste("export OTHER=--server=" + testcluster.Start(t, 1).Nodes[0].URL() + `
		quorate backup --all dir; quorate $NEW restore --all dir
		quorate $OTHER store create t-5; quorate $OTHER append t-5 p T 1; quorate $OTHER backup t-5 other.backup
		quorate $NEW restore t-5 other.backup; quorate $NEW read t-5 --incarnation 1 --from 1`)
}

func TestASecondRunSaysHowToRestoreAStoreWhoseStandInIsDeleted(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`quorate backup --all dir; quorate $NEW restore --all dir --stores t-1
		quorate $NEW store create t-2; quorate $NEW store delete t-2; quorate $NEW restore --all dir`,
		"Restored 1 of 1 store", "(--stores NAME restores a deleted one): t-2.")
	p.Paste("quorate $NEW restore --all dir --stores t-2; quorate $NEW read t-2 --incarnation 1 --from 1")
}

func TestAStreamThatWasErasedInAStandInStaysErased(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`quorate backup --all dir; quorate $NEW store create t-1; quorate $NEW append t-1 p T 2
		quorate $NEW stream erase t-1 p; quorate $NEW store delete t-1; quorate $NEW restore --all dir --stores t-1
		quorate $NEW store create t-2; quorate $NEW append t-2 p T 2; quorate $NEW stream erase t-2 p
		quorate $NEW store delete t-2; quorate $NEW restore --all dir --stores t-2`,
		"store t-2: a deleted store of this name has erased 1 stream")
	p.PasteSaying("quorate $NEW export t-1 | wc -l; quorate $NEW export t-2 | wc -l", "0\n0\n")
	p.PasteSaying("quorate $NEW store erase t-1; ! quorate $NEW restore --all dir --stores t-1",
		"NOT RESTORED: store t-1: a store of that name was erased")
}

func TestARestoreToATimeWarnsOfWhatItLeavesOut(t *testing.T) {
	p := startRestoredProofs(t)
	p.PasteSaying(`echo '{"properties":{"T":{}}}' > s.json; quorate store create t-3; quorate store delete t-3
		quorate backup --all log --keep-for 1d
		quorate schema put shop s.json --store 't-*'; date '+%F %T.%6N' > then
		quorate store create t-3; quorate append t-3 p T 1; quorate stream erase t-3 p --wait 0s
		quorate backup --all log
		quorate $NEW restore --all log --up-to "$(cat then)"; quorate $NEW store erase --deleted t-3`,
		"deleted later: shop", "store t-3 is left out, so its followers")
	p.PasteSaying(`quorate $NEW schema put own s.json --store other
		quorate $NEW restore --all log --up-to "$(cat then)"`, "schema own stays")
}
