package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/stores/replica"
)

// exportFails runs quorate export, which must fail with the texts, and returns its standard output.
func (s *sleepers) exportFails(args []string, texts ...string) string {
	s.T.Helper()
	stdout, stderr, code := s.Run(s.T, "", append([]string{"export"}, args...)...)
	for _, text := range texts {
		if code != 1 || !strings.Contains(stderr, text) {
			s.T.Fatalf("export %v: exit code %d, want 1 and %q\n%s", args, code, text, stderr)
		}
	}
	return stdout
}

// A write meets damage that is not known yet, and closes the only replica. Its disk still gives every other event,
// including one that only the log has, and none that was erased or deleted.
func TestAClosedStoreIsExportedFromItsDisk(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1, e2e.SleepSoon[:2]...))
		n1, st := s.Nodes[0], s.Create("orders", api.StoreOptions{})
		write := func(stream, id string) {
			events := []api.NewEvent{{ID: id, Type: "T", Data: []byte(`"MARK-` + id + `"`)}}
			s.Must(st.Append(e2e.Patiently(t), stream, events, client.Any))
		}
		write("s", "damaged")
		s.cutLog(st) // erases position 3
		write("gone", "deleted")
		s.Asks(n1, "orders.write.delete.gone", "")
		want := strings.SplitAfter(s.command("export", "orders"), "\n")[0]
		files := filesOfStore(t, s.Cl, "orders")
		s.Closed("orders")
		files.mustFlip(n1, "MARK-damaged")
		write("t", "logged")
		want += s.command("export", "orders", "--after", "4")
		retry := `{"events":[{"id":"damaged","type":"T","data":"MARK-damaged"}]}`
		if _, err := e2e.Request[api.AppendResponse](t, s.Connect(), "es.orders.write.append.s", retry); err == nil {
			t.Fatal("the append did not meet the damage")
		}
		args := []string{"orders", "--data", n1.Data}
		s.exportFails(args, "in use")
		n1.Kill()

		says := []string{
			"skipped position 2: damaged", "2 events were written, up to position 5", "not be applied",
			"did not stop cleanly",
		}
		if got := s.exportFails(args, says...); got != want {
			t.Fatalf("the export has\n%swant\n%s", got, want)
		}
		file := filepath.Join(t.TempDir(), "orders.ndjson")
		s.exportFails(append(args, file), says...)
		if got, err := os.ReadFile(file); string(got) != want {
			t.Fatalf("the file has %s, %v", got, err)
		}
		s.exportFails([]string{"odrers", "--data", n1.Data}, `no store "odrers"`)

		n1.Start()
		testcluster.Eventually(t, "a store is created", func() error {
			_, err := s.Client().CreateStore(e2e.Patiently(t), "saved", api.ConfigPutRequest{})
			return err
		})
		s.command("import", "saved", file)
		s.have(2, "saved")
	})
}

// The export of a sound replica is that of the cluster, with a warning that others may have more. That of a replica
// that differs fails.
func TestASoundStoreIsExportedFromItsDisk(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.Create("orders", api.StoreOptions{Nodes: "n1,n2"})
		s.Write("orders")
		want, files := s.command("export", "orders"), filesOfStore(t, s.Cl, "orders")
		for _, n := range s.Nodes {
			n.Kill()
		}
		got, stderr, code := s.Run(t, "", "export", "orders", "--data", s.Nodes[1].Data)
		if code != 0 || got != want || got == "" || !strings.Contains(stderr, "other nodes may have") {
			t.Errorf("exit code %d, %s%swant %s", code, stderr, got, want)
		}
		group := filepath.Base(filepath.Dir(files.path(s.Nodes[0])))
		finding := filepath.Join(s.Nodes[0].Data, "findings", group+".json")
		s.Must(nil, os.MkdirAll(filepath.Dir(finding), 0o700))
		s.Must(nil, os.WriteFile(finding, []byte(`{"doubt":true}`), 0o600))
		s.exportFails([]string{"orders", "--data", s.Nodes[0].Data}, "may be wrong")
		mark := filepath.Join(filepath.Dir(files.path(s.Nodes[1])), replica.DamagedFile)
		if err := os.WriteFile(mark, []byte(replica.ErrDiffers.Error()+" in position 1"), 0o600); err != nil {
			t.Fatal(err)
		}
		s.exportFails([]string{"orders", "--data", s.Nodes[1].Data}, "aside: damaged", "position 1", "may be wrong")
	})
}

// Linux makes a file system read-only after an error of its disk.
func TestAStoreIsExportedFromAReadOnlyDisk(t *testing.T) {
	t.Parallel()
	disk := testcluster.NewDisk(t)
	cl := testcluster.NewAt(t, []testcluster.Place{{Data: filepath.Join(disk.Dir, "data")}})
	cl.StartAll()
	s := newSleepers(t, cl)
	s.Create("orders", api.StoreOptions{})
	s.Write("orders")
	want := s.command("export", "orders")
	s.Nodes[0].Stop()
	disk.MakeReadOnly()
	got, stderr, code := s.Run(t, "", "export", "orders", "--data", s.Nodes[0].Data)
	if code != 0 || got != want || got == "" || strings.Contains(stderr, "cleanly") {
		t.Errorf("exit code %d, %s%swant %s", code, stderr, got, want)
	}
}
