package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestBackToBeforeTheMistake restores a store to before streams were deleted by mistake. Their events are
// scavenged before the next backup.
func TestBackToBeforeTheMistake(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 1)
	cl, sh := c.Client(), e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL(), "TZ=Asia/Kolkata")
	sh.Paste(`quorate store create s; quorate append s a T 1; quorate append s b T 2; quorate backup --all all
		quorate append s b T 3; quorate append s c T 4; date '+%F %T.%6N' > then
		quorate stream delete s a --hard; quorate stream delete s b; quorate append s c T 5`)
	testcluster.Eventually(t, "scavenging", func() error {
		if !bytes.Contains(e2e.Scrape(t, c.Nodes[0]), []byte(`quorate_store_scavenged_events_total{store="s"} 3`)) {
			return errors.New("not yet")
		}
		return nil
	})
	sh.Paste("quorate backup --all all; quorate backup s late")
	sh.PasteSaying(`quorate restore alone late --up-to "$(cat then)"`, "no backup before", "a  1 event", "b  2 events")
	e2e.WantStored(t, cl.Store("alone"), "c T 4")
	sh.PasteSaying(`quorate restore back all/s --up-to "$(cat then)"`, "is at position 4", "a  deleted", "b  1 event")
	sh.PasteSaying(`quorate append back b T 6 --expected-version 1; quorate read back b --json | grep -c '"stream":"b"' | sed 's/$/ read/'`, "2 read")
	sh.Paste("quorate backup back - | quorate restore again -")
	e2e.WantStored(t, cl.Store("again"), "a T 1", "b T 2", "c T 4", "b T 6")
	c.Nodes[0].Kill()
	sh.PasteSaying("quorate restore s all --check --up-to 3", "is intact", "3 events")
}

func TestAgeOfBackups(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 3)
	cl, sh := c.Client(), e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	wantLate := func(stores ...string) {
		t.Helper()
		testcluster.Eventually(t, "the alert", func() error {
			res, err := cl.Alerts(t.Context())
			if err != nil {
				return err
			}
			var late []string
			if i := slices.IndexFunc(res.Alerts, func(a api.Alert) bool { return a.Kind == api.AlertBackup }); i >= 0 {
				late = res.Alerts[i].Stores
			}
			if !slices.Equal(late, stores) {
				return fmt.Errorf("late are %v, want %v", late, stores)
			}
			return nil
		})
	}
	for _, store := range []string{"never", "once", "often", "unused", "idle"} {
		c.CreateStore(cl, store)
	}
	sh.Paste("quorate backup once once; quorate backup often often --expect-every 1s; " +
		"quorate backup never - --expect-every 1s >/dev/null")
	sh.Paste("quorate append often s T 1")
	was := lastBackup(t, cl, "often")
	c.KillAll()
	c.StartAll()
	c.WaitReady()
	cl = c.Client()
	sh.Paste("quorate append idle s T 1; quorate backup idle idle --expect-every 1s")
	wantLate("never", "often")
	testcluster.Eventually(t, "the backup of the idle store is old", func() error {
		// Wait for longer than the backup's interval, and longer than two checks.
		if age := time.Since(lastBackup(t, cl, "idle")); age < 5*time.Second {
			return fmt.Errorf("it is %v old", age)
		}
		return nil
	})
	wantLate("never", "often")
	idle, err := cl.BackupStatus(t.Context(), "idle", api.ReadOptions{})
	if err == nil { // a later backup, by a program that does not report the field applied
		_, err = cl.ReportBackup(t.Context(), "idle", api.BackupReportRequest{Last: &api.GoodBackup{
			Time: idle.Last.Time.Add(time.Second), Incarnation: 1, Position: 1,
		}})
	}
	if err != nil {
		t.Fatal(err)
	}
	sh.PasteSaying("quorate store info idle; quorate append idle s T 2", "no change since")
	wantLate("idle", "never", "often")
	if status, err := cl.BackupStatus(t.Context(), "idle", api.ReadOptions{}); err != nil ||
		status.Since.Sub(idle.Last.Time) < time.Second {
		t.Errorf("it is late since its backup, and not since its change: %+v, %v", status, err)
	}
	sh.Paste("quorate store delete idle")
	if now := lastBackup(t, cl, "often"); was.IsZero() || !now.Equal(was) || !lastBackup(t, cl, "never").IsZero() {
		t.Errorf("the last backup was at %v, and is at %v; or a pipe counts", was, now)
	}
	for _, n := range c.Nodes {
		testcluster.Eventually(t, "metrics", func() error {
			if m := string(e2e.Scrape(t, n)); strings.Count(m, "quorate_store_backup_age_seconds{") != 3 ||
				!strings.Contains(m, "quorate_stores_backup_expected 2") {
				return errors.New(m)
			}
			return nil
		})
	}
	sh.Paste("cp often first; quorate backup --continue often --expect-every 1d; " +
		"quorate restore often first --check --report; quorate backup never --expect-every 0")
	if now := lastBackup(t, cl, "often"); !now.After(was) {
		t.Errorf("after a part, and the report of an older file, the last backup is at %v", now)
	}
	wantLate()
	sh.PasteSaying("quorate store delete often; quorate restore often often; quorate store info often",
		"none is known; expected every")
	sh.PasteSaying("! quorate restore often often --check --report", "is incarnation 2")
}

func lastBackup(t *testing.T, cl *client.Client, store string) time.Time {
	t.Helper()
	status, err := cl.BackupStatus(t.Context(), store, api.ReadOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if status.Last == nil {
		return time.Time{}
	}
	return status.Last.Time
}

func TestRecipesForSchedules(t *testing.T) {
	t.Parallel()
	e2e.Needs(t, "rclone")
	const page = "operations/backup.md"
	c := testcluster.Start(t, 1)
	cl, sh := c.Client(), e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL(), "REMOTE="+t.TempDir())
	sh.Paste("quorate store create parcels; quorate append parcels p T 1\n" + e2e.Recipe(t, page, "objects"))
	e2e.WantStored(t, cl.Store("parcels-fetched"), "p T 1")
	if lastBackup(t, cl, "parcels").IsZero() {
		t.Error("the backup is not noted")
	}
	for line := range strings.Lines(e2e.ManualPage(t, page)) {
		if _, command, ok := strings.Cut(line, " * * * "); ok {
			sh.Paste(strings.TrimLeft(command, "* "))
		}
	}
	sh.Paste("quorate append parcels p T 2\n" + e2e.Recipe(t, page, "folder"))
	sh.PasteSaying(`cd "$REMOTE/all/parcels"; ls; cat * | quorate restore copied -`, "part-0001")
	e2e.WantStored(t, cl.Store("copied"), "p T 1", "p T 2")
}

// TestBackupsOfAnEarlierRelease: that release's command line works with this build, and the backup files of
// both can be combined.
func TestBackupsOfAnEarlierRelease(t *testing.T) {
	e2e.Soak(t)
	old := testcluster.Released(t, testcluster.OldRelease)
	t.Parallel()
	c := testcluster.Start(t, 3)
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	sh.Install("old", old)
	sh.Paste(`old store create s; old append s a T 1; old snapshot put s a 0 1; old backup s f; old append s a T 2; old append s a T 3
		quorate backup --continue f; quorate restore two f --up-to 2; quorate backup s full; old restore three full`)
	e2e.WantStored(t, c.Client().Store("two"), "a T 1", "a T 2")
	sh.PasteSaying("! old restore s f.part-0001 --check", "use the version that wrote it")
}
