package sinks

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestTheTenantsPage follows docs/guides/tenants.md, with its program.
func TestTheTenantsPage(t *testing.T) {
	const page, build = "guides/tenants.md", "go build -o tenants ./examples/tenants\n"
	program := filepath.Join(t.TempDir(), "tenants")
	if out, err := testcluster.GoBuild("-o", program, "github.com/quorate/quorate/examples/tenants").
		CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Parallel()
	s := newViewShop(t, testcluster.Start(t, 3), testcluster.StartPostgres(t), "payroll")
	source, err := os.ReadFile("../../../../examples/tenants/main.go")
	s.must(err)
	if strings.Count(string(source), "\n") >= 150 {
		t.Error("the program is meant to have less than 150 lines")
	}
	sh := e2e.NewReaderShell(t, "NATS_URL="+s.c.Nodes[0].URL(), "QUORATE_DATABASE="+s.url)
	s.must(os.Symlink(program, filepath.Join(sh.Dir, "tenants")))
	sql := regexp.MustCompile("(?s)```sql\n(.*?)```").FindStringSubmatch(e2e.ManualPage(t, page))[1]
	s.must(os.WriteFile(filepath.Join(sh.Dir, "billing.sql"), []byte(sql), 0o600))
	leaveRunning := func(name string) {
		script := fmt.Sprintf("{\n%s} >%s.log 2>&1", e2e.Recipe(t, page, name), name)
		e2e.Background(t, func(ctx context.Context) { sh.Command(ctx, script).Run() })
	}
	logs := func(name, text string) {
		t.Helper()
		testcluster.Eventually(t, name+" says "+text, func() error {
			if log, _ := os.ReadFile(filepath.Join(sh.Dir, name+".log")); !strings.Contains(string(log), text) {
				return fmt.Errorf("it says:\n%s", log)
			}
			return nil
		})
	}
	billed := func(want string) {
		t.Helper()
		testcluster.Eventually(t, "the table", func() error {
			if got, err := s.try("select store, sum(events) from billing group by 1 order by 1"); got != want {
				return fmt.Errorf("it has %q, want %q: %v", got, want, err)
			}
			return nil
		})
	}

	signUp, builds := strings.CutPrefix(e2e.Recipe(t, page, "signup"), build)
	if !builds {
		t.Fatal("the page does not begin with " + build)
	}
	sh.PasteSaying(signUp+e2e.Recipe(t, page, "limits"), "tenant-acme has signed up", "tenant-bolt has signed up")
	sh.PasteSaying("./tenants -creds signup.creds signup acme; quorate store info tenant-acme --json", "50000000000")
	sh.PasteSaying("! quorate --creds signup.creds store delete payroll", "may not")
	leaveRunning("react")
	logs("react", "tenant-acme is at the end of its trial")
	logs("react", "tenant-bolt is at the end of its trial")
	e2e.WantStored(t, s.cl.Store("tenant-acme"), "account SignedUp ", "account TrialEnded ")
	sh.PasteSaying(e2e.Recipe(t, page, "usage")+"cat usage.csv", "tenant-acme,2,", "tenant-bolt,2,")
	leaveRunning("billing")
	billed("tenant-acme|2, tenant-bolt|2")
	sh.Paste("./tenants -creds signup.creds signup cato")
	billed("tenant-acme|2, tenant-bolt|2, tenant-cato|2")

	sh.Paste("quorate backup tenant-bolt bolt.backup")
	sh.PasteSaying(e2e.Recipe(t, page, "leave"), "tenant-bolt is gone from every node", "billing, trials")
	logs("react", "tenant-bolt was erased")
	s.has("select count(*) from billing where store = 'tenant-bolt'", "0")
	sh.PasteSaying("! quorate append tenant-bolt s T", "store tenant-bolt was erased")
	sh.PasteSaying("! quorate --creds signup.creds store erase payroll", "--role provisioner")
	sh.PasteSaying("quorate restore tenant-bolt bolt.backup", "has brought back the events of store tenant-bolt")
	sh.PasteSaying("quorate subscription create tenant-acme old; quorate subscription create payroll old; "+
		"quorate subscription delete 'tenant-*' old", "deleted in 1 store")
	sh.Paste("quorate subscription info payroll old; ! quorate subscription info tenant-acme old")
}
