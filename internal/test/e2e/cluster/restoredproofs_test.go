package cluster

import (
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// restoredProofs is a shell whose cluster has the stores t-1 and t-2, and in which $NEW is an empty one.
type restoredProofs struct{ *e2e.ReaderShell }

func startRestoredProofs(t *testing.T) restoredProofs {
	t.Parallel()
	old, fresh := testcluster.Start(t, 1), testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+old.Nodes[0].URL(), "NEW=--server="+fresh.Nodes[0].URL())
	sh.Install("nats", e2e.NATSCLI(t))
	sh.Paste("for s in t-1 t-2; do quorate store create $s; quorate append $s p T 1; done")
	return restoredProofs{sh}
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
