package cli

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/quoratetest"
)

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A backup refuses a device, a pipe or a link, even when forced: a file would replace it, and a backup is
// read more than once.
func TestBackupOfNoFile(t *testing.T) {
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("nowhere", link); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"backup", "orders", os.DevNull, "--force"},
		{"backup", "orders", link, "--force"},
		{"backup", "orders", t.TempDir(), "--force"},
		{"restore", "orders", os.DevNull},
	} {
		var errs bytes.Buffer
		if code := run(&env{ctx: t.Context(), stdout: io.Discard, stderr: &errs}, args); code != exitUsage ||
			!strings.Contains(errs.String(), "not a regular file") {
			t.Errorf("%v: exit code %d, %s", args, code, &errs)
		}
	}
}

func TestBackupUsage(t *testing.T) {
	for line, want := range map[string]string{
		"backup": "STORE FILE", "backup orders": "STORE FILE", "backup --continue -q": "STORE FILE",
		"backup orders --all d": "STORE FILE", "backup --all d --continue f": "STORE FILE",
		"backup --continue .": "is a folder", "backup --all d --keep 0": "1 or more",
		"backup orders f --keep 2": "goes with --all", "backup orders --expect-every -1h": "from 1s",
		"restore orders f --up-to 0": "neither", "restore orders f --up-to 03/04/2026": "neither",
		"restore orders f --report": "goes with --check",
	} {
		var errs bytes.Buffer
		args := append(strings.Fields(line), "--server", "127.0.0.1:1")
		if code := run(&env{ctx: t.Context(), stdout: io.Discard, stderr: &errs}, args); code != exitUsage ||
			!strings.Contains(errs.String(), want) {
			t.Errorf("%s: exit code %d, %s", line, code, &errs)
		}
	}
}

func TestBackupIntoAMissingFolder(t *testing.T) {
	cluster, folder := quoratetest.StartCluster(t, 1), filepath.Join(t.TempDir(), "missing")
	var errs bytes.Buffer
	e := &env{ctx: t.Context(), stdout: io.Discard, stderr: &errs}
	if code := run(e, []string{"store", "create", "orders", "--server", cluster.URL()}); code != exitDone {
		t.Fatal(&errs)
	}
	code := run(e, []string{"backup", "orders", filepath.Join(folder, "orders.backup"), "--server", cluster.URL()})
	if code != exitRefused || !strings.Contains(errs.String(), "there is no folder "+folder+";") {
		t.Errorf("exit code %d, %s", code, &errs)
	}
}

// A store that is restored under another name pushes to the same subjects as the original, and restore
// reports that.
func TestRestoreNamesSharedPushes(t *testing.T) {
	c := quoratetest.StartCluster(t, 1, quoratetest.WithStores("shop"))
	file := filepath.Join(t.TempDir(), "shop.backup")
	command := func(args ...string) string {
		t.Helper()
		var errs bytes.Buffer
		if code := run(&env{ctx: t.Context(), stdout: io.Discard, stderr: &errs},
			append(args, "--server", c.URL())); code != 0 {
			t.Fatalf("%v: exit code %d, %s", args, code, &errs)
		}
		return errs.String()
	}
	command("subscription", "create", "shop", "mail", "--deliver-subject", "mailer")
	command("subscription", "create", "shop", "fetched")
	command("backup", "shop", file)
	said := command("restore", "copy", file)
	if !strings.Contains(said, "subscription mail pushes to mailer, as it did in store shop") ||
		!strings.Contains(said, "quorate subscription delete copy mail\n") ||
		strings.Contains(said, "subscription fetched pushes") || !strings.Contains(said, "backup has them: fetched;") {
		t.Errorf("under another name: %s", said)
	}
	command("store", "delete", "shop")
	if said := command("restore", "shop", file); strings.Contains(said, "pushes") {
		t.Errorf("under its own name: %s", said)
	}
}
