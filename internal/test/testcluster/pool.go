package testcluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// StartPool starts PgBouncer in transaction mode, with the given number of sessions for a user's database.
// PgBouncer hands the sessions out in turn, and stops when the test ends. StartPool returns the database's
// URL at the pool.
func (p *Postgres) StartPool(t testing.TB, user, database string, sessions int) string {
	t.Helper()
	program, err := exec.LookPath("/usr/sbin/pgbouncer")
	if err != nil {
		if program, err = exec.LookPath("pgbouncer"); err != nil {
			t.Skip("NOT RUN: there is no PgBouncer; make e2e installs it, as root on Debian")
		}
	}
	port := FreePorts(t, 1)[0]
	file := filepath.Join(p.data, fmt.Sprintf("pool-%d.ini", port))
	config := fmt.Sprintf(`[databases]
%[1]s = host=127.0.0.1 port=%[2]d user=%[3]s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %[4]d
unix_socket_dir =
auth_type = any
pool_mode = transaction
server_round_robin = 1
default_pool_size = %[5]d
min_pool_size = %[5]d
`, database, p.port, user, port, sessions)
	if err := os.WriteFile(file, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	pool, log := p.command("", file), &lockedBuffer{}
	pool.Path, pool.Args[0], pool.Stderr = program, program, log
	if err := pool.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		pool.Process.Kill()
		pool.Wait()
		if strings.Contains(log.String(), "cancel") {
			t.Error("a client has sent a cancel request, which can crash PgBouncer 1.18")
		}
		if t.Failed() {
			t.Logf("--- log of the pool\n%s", log)
		}
	})
	Eventually(t, "the pool listens", func() error {
		if !strings.Contains(log.String(), "process up") {
			return fmt.Errorf("it says: %s", log)
		}
		return nil
	})
	return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s", user, port, database)
}
