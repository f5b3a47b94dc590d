package cluster

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAFolderRestoresACluster: a plain folder of backup --all, by the role backup and by the role admin.
func TestAFolderRestoresACluster(t *testing.T) {
	t.Parallel()
	old, fresh, third := e2e.StartGuarded(t, 1), e2e.StartGuarded(t, 1), testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+old.Nodes[0].URL(), "NATS_CREDS="+e2e.CredsOf(t, old.Boss),
		"FRESH=--server="+fresh.Nodes[0].URL()+" --creds="+e2e.CredsOf(t, fresh.Boss), "THIRD="+third.Nodes[0].URL(),
		"OPEN="+testcluster.Start(t, 1).Nodes[0].URL())
	sh.Paste(`quorate auth add job --role backup --store '*'; quorate auth add older --role admin --store '*'
		quorate auth add shop --role writer --store 't-*' --token | sed -n 's/.*again: //p' > token
		for s in t-a t-b t-erased t-deleted; do quorate store create $s; quorate append $s p T 1; done
		quorate append t-a person T 2; quorate --creds job.creds backup --all dir; date '+%F %T.%6N' > then
		quorate store erase t-erased --wait 0s; quorate store delete t-deleted; quorate stream erase t-a person --wait 0s
		quorate store create t-late; quorate append t-a p T 3`)
	sh.PasteSaying(`quorate auth add some --role backup --store 't-*'
		quorate backup --all log --keep-for 1d --expect-every 1h
		! quorate --creds some.creds backup --all log; quorate auth remove some; quorate store erased t-erased`,
		"may back up only t-*", "The continuous backup to ")
	const usersBehind = "could not read users, settings"
	if out := sh.Paste("quorate restore --all dir --check; quorate restore --all log --check"); strings.Contains(out,
		usersBehind) {
		t.Errorf("the backups have read the users, but a restore says:\n%s", out)
	}
	sh.PasteSaying("quorate --creds older.creds backup --all dir --continue", "followers of patterns are not backed up")
	sh.PasteSaying("quorate restore --all dir --check", "3 of 3 stores", "3 users",
		"as deleted: t-deleted", "as erased: t-erased", "Recovery point: ", usersBehind)
	sh.PasteSaying(`quorate restore --all dir --check --up-to "$(cat then)"`, "3 of 3 stores",
		"as created later: t-late", "as erased: t-erased")
	sh.PasteSaying(`quorate restore x dir/t-erased --check; ! quorate restore x dir --from t-erased`,
		"this backup brings it back", "no restore brings it back")
	sh.PasteSaying(`! quorate restore --all dir --check --stores ''; ! quorate backup --all new --encrypt-to ''
		! QUORATE_ENCRYPT_TO= quorate backup --all new --keep-for 1d; ! quorate backup --all un/mounted --keep-for 1d
		! quorate backup --all s3:bucket; ! quorate backup --all remote:bucket --keep-for 1d
		! quorate restore --all dir; ! quorate backup --all dir --follow`,
		"--stores is empty", "--encrypt-to is empty", "QUORATE_ENCRYPT_TO is empty", "mount its disk",
		"with ./ before a name", "--all needs a new one", "give an empty folder")

	sh.PasteSaying("quorate $FRESH backup --all dir --continue", "the catalogue stays")
	sh.PasteSaying("quorate $FRESH restore --all dir --stores t-a,t-late", "Restored 2 of 2 stores",
		"Erasures since the recovery point are undone")
	sh.PasteSaying("quorate $FRESH restore --all dir; quorate $FRESH store erased", "2 stores were restored by an",
		"t-erased")
	e2e.WantStored(t, fresh.Admin.Store("t-a"), "p T 1", "p T 3")
	sh.Paste(`quorate -s ` + fresh.Nodes[0].URL() + ` --user shop --password "$(cat token)" append t-b p T 4`)

	sh.PasteSaying("cp -r dir short; rm short/t-a/*.part-0001; ! quorate restore --all short --check",
		"DAMAGE: t-a/: the files after", "It affects t-a.")
	sh.PasteSaying(`cp -r dir early; rm early/cluster.catalogue; env -u NATS_CREDS quorate -s $THIRD restore --all early`,
		"even if it was deleted or erased", "Restored 5 of 5 stores")
	sh.PasteSaying(`quorate auth add boss --role cluster-admin; quorate backup --all guarded
		env -u NATS_CREDS quorate -s $OPEN restore --all guarded; ! env -u NATS_CREDS quorate -s $OPEN store list`,
		"admits clients without a user until", "Recovery point: ")
	sh.PasteSaying("quorate $FRESH backup --all dir --continue; quorate restore --all dir --check",
		"whose catalogue is kept as", "another cluster has written", "3 of 3 stores")
}

// TestRestoresEarlierBackups: what ../testdata/backups-1.sh has written stays restorable.
func TestRestoresEarlierBackups(t *testing.T) {
	t.Parallel()
	sample, err := filepath.Abs("../testdata/backups-1.tar.gz")
	if err != nil {
		t.Fatal(err)
	}
	for _, source := range []string{"folder", "plain", "sealed --identity key"} {
		t.Run(strings.Fields(source)[0], func(t *testing.T) {
			c := testcluster.Start(t, 1)
			sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL(), "SAMPLE="+sample, "SOURCE="+source)
			sh.PasteSaying(`tar xzf "$SAMPLE"; quorate restore --all $SOURCE; quorate snapshot get t-full p
				quorate subscription list t-full; quorate --user shop --password "$(cat token)" append t-idle p T 2`,
				"Restored 3 of 3 stores", "1 user", "as deleted: t-deleted", "as erased: t-erased", "late", "mail")
			sh.PasteSaying(`quorate restore earlier $SOURCE --from t-full --up-to "$(cat then)"
				quorate snapshot get earlier p`, "early")
			e2e.WantStored(t, c.Client().Store("t-full"), "p T 1", "p T 3", "p T 4")
			e2e.WantStored(t, c.Client().Store("t-young"), "p T 1", "p T 2")
			e2e.WantStored(t, c.Client().Store("t-idle"), "p T 1", "p T 2")
			e2e.WantStored(t, c.Client().Store("earlier"), "p T 1", "p T 3")
		})
	}
}

func TestCopyAStore(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	sh.PasteSaying(`quorate store create s; quorate append s a T 1; quorate append s b T 2; date '+%F %T.%6N' > then
		quorate append s a T 3; quorate stream erase s b --wait 0s
		quorate store copy s whole; quorate store copy s earlier --up-to "$(cat then)"; ! quorate store copy s whole`,
		"store_not_empty")
	e2e.WantStored(t, c.Client().Store("whole"), "a T 1", "a T 3")
	e2e.WantStored(t, c.Client().Store("earlier"), "a T 1")
}

func TestRecipeForEncryption(t *testing.T) {
	t.Parallel()
	e2e.Needs(t, "age-keygen", "age")
	c := testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	sh.Paste(`quorate store create s; seq 10001 | sed 's/.*/{"stream":"s","type":"T"}/' | quorate import s -`)
	sh.PasteSaying(e2e.Recipe(t, "operations/continuous-backup.md", "encrypted"), "1 of 1 store, with 10001 events")
	sh.PasteSaying(`! quorate restore --all sealed --check; ! quorate restore x sealed/s; ! quorate backup --all sealed
		age -d -i backup.key sealed/s/*.age | quorate restore s - --check
		rm -r sealed/_log.packs; ! quorate restore --all sealed --check`,
		"give its private key", "--from s", "give --encrypt-to again", "is intact", "without its folder _log.packs")
}

func TestTheRoleBackupChangesNothing(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		g.CreateStore(g.Admin, "t-a")
		nc := g.Connect(g.AddUser("some", e2e.GrantOf(api.Backup, "t-*")).Login())
		for _, v := range api.Verbs {
			subject := "es." + strings.NewReplacer("<store>", "t-a", "<", "", ">", "").Replace(v.Subject())
			reports := v.Scope == api.ConfigStore && strings.HasPrefix(v.Verb, "backup")
			if v.Class == api.ClassRead && v.Verb != "catalogue" && v.Verb != "users" || reports ||
				v.Roles == api.Everybody {
				continue
			}
			if err := e2e.Call(nc, subject, "{}", new(api.Reply)); !errors.Is(err, api.ErrForbidden) {
				t.Errorf("%s: %v", subject, err)
			}
		}
		job := api.BackupJob{Destination: "d", Stores: []string{"*"}, Covered: time.Now(), EveryMS: 1000}
		e2e.Succeeds(t)(g.Admin.ReportBackupJob(t.Context(), job))
		some := client.New(nc)
		if _, err := some.ReportBackupJob(t.Context(), job); !errors.Is(err, api.ErrForbidden) {
			t.Errorf("a report for other stores: %v", err)
		}
		if _, err := some.ReportBackupJob(t.Context(), api.BackupJob{Destination: "d", Retire: true}); err == nil {
			t.Error("it retires the job of other stores")
		}
	})
}

// TestContinuousBackupThroughTrouble: a store without a majority delays no other, machines go back in time, sleeping
// stores stay asleep, and a dead process raises the alert until it is retired.
func TestContinuousBackupThroughTrouble(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, dir := testcluster.Start(t, 3, e2e.SleepSoon...), t.TempDir()
		s := e2e.NewSleepers(t, c)
		s.Create("alone", api.StoreOptions{Nodes: "n3"})
		s.Create("idle", api.StoreOptions{})
		s.Create("busy", api.StoreOptions{})
		s.Write("alone", "idle", "busy")
		backup := c.StartCommand(t, nil, "backup", "--all", dir, "--follow", "--every", "1s", "--expect-every", "4s")
		backup.Says("caught up")
		has := func(texts ...string) {
			t.Helper()
			testcluster.Eventually(t, "the backup", func() error {
				out, errs, _ := c.Run(t, "", "restore", "--all", dir, "--check")
				for _, text := range texts {
					if !strings.Contains(out, text) {
						return errors.New(out + errs)
					}
				}
				return nil
			})
		}
		cl := c.Client()
		alerts := func(text string) {
			t.Helper()
			testcluster.Eventually(t, "the alert", func() error {
				res, err := cl.Alerts(t.Context())
				if err != nil {
					return err
				}
				all := fmt.Sprint(res.Alerts)
				if !strings.Contains(all, text) || text == "" && strings.Contains(all, api.AlertBackup) {
					return errors.New(all)
				}
				return nil
			})
		}
		s.SleepThrough("rounds", func() {
			s.Write("busy")
			has("with 7 events")
		}, "idle")
		c.Nodes[2].Kill()
		s.Write("busy")
		has("with 8 events", "Store alone has its writes only up to")
		alerts("lacks the writes of store alone")
		c.Nodes[2].Start()
		alerts("")

		goBack := c.Snapshot(c.Nodes...)
		s.Write("busy", "busy", "busy")
		has("with 11 events")
		goBack(0)
		c.WaitReady()
		s.Write("busy")
		has("with 9 events", "Recovery point: ")
		backup.Says("gets a full backup").Kill()
		alerts("the continuous backup to " + dir + " lacks the writes since")
		s.Prints("backup --all "+dir+" --retire", 0, "no longer expects")
		alerts("")
	})
}

// TestAStoreGoesBackDuringItsBackup: the events are read before the machine snapshot is restored, and the keys after.
func TestAStoreGoesBackDuringItsBackup(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 1)
		s := e2e.NewSleepers(t, c)
		s.Create("busy", api.StoreOptions{})
		goBack := c.Snapshot(c.Nodes...)
		s.Write("busy", "busy")
		once := sync.OnceFunc(func() { goBack(0); c.WaitReady() })
		_, err := c.Client().Store("busy").Backup(t.Context(), io.Discard, client.BackupOptions{
			Progress: func(client.BackupProgress) { once() },
		})
		if !errors.Is(err, client.ErrBackupDiverged) {
			t.Errorf("the backup ends with %v", err)
		}
	})
}

// TestContinuousBackupAfterGoingBack: the machine forgets a delete, an erasure and a store while no process runs.
func TestContinuousBackupAfterGoingBack(t *testing.T) {
	t.Parallel()
	c, fresh := testcluster.Start(t, 1), testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL(), "FRESH=--server="+fresh.Nodes[0].URL())
	sh.Paste(`quorate store create s; for stream in kept x y; do quorate append s $stream T 1; done`)
	goBack := c.Snapshot(c.Nodes...)
	sh.Paste(`quorate stream delete s kept; quorate stream erase s x; quorate store create twice
		quorate append twice p Lost 1; quorate backup --all dir --keep-for 1d`)
	goBack(0)
	c.WaitReady()
	sh.Paste(`for i in $(seq 12); do quorate append s y T $i; done; quorate append s z T 1
		quorate store create twice; quorate append twice p Kept 1; date '+%F %T.%6N' > then
		quorate append twice p Later 1; quorate stream erase s y --wait 0s; quorate backup --all dir --keep-for 1d
		quorate $FRESH restore --all dir --up-to "$(cat then)"`)
	sh.PasteSaying("quorate restore --all dir --check", "forgot 1 erasure")
	e2e.WantStored(t, fresh.Client().Store("s"), "kept T 1", "z T 1")
	e2e.WantStored(t, fresh.Client().Store("twice"), "p Kept 1")
}

// TestContinuousBackupThroughAnUpgrade: with nodes of the last release it has the stores, and afterwards the users too.
func TestContinuousBackupThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 1)
	c.Use(old)
	c.StartAll()
	c.WaitReady()
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	sh.PasteSaying(`quorate store create s; quorate append s a T 1; quorate backup --all dir --keep-for 1d
		quorate append s a T 2; quorate snapshot put s a 1 1; quorate backup --all dir; quorate restore --all dir --check`,
		"still runs 0.4.0", "has no users", "with 2 events")
	c.Nodes[0].Stop()
	c.Use(testcluster.Binary(t))
	c.StartAll()
	c.WaitReady()
	const unknown = "may lack followers of patterns"
	sh.PasteSaying("quorate backup --all dir; quorate restore --all dir --check", unknown)
	sh.PasteSaying(`! quorate auth add job --role backup --store '*'; quorate cluster upgrade finish
		quorate auth add job --role backup --store '*'; quorate append s a T 3; quorate --creds job.creds backup --all dir
		quorate restore --all dir --check; quorate restore copy dir --from s; quorate snapshot get copy a`,
		"until the upgrade is finished", "with 3 events", "1 user")
	if out := sh.Paste("quorate restore --all dir --check"); strings.Contains(out, unknown) {
		t.Errorf("the upgrade is finished, but a restore says:\n%s", out)
	}
}
