package testcluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// ErrNoPostgres says that PostgreSQL's server is not installed.
var ErrNoPostgres = errors.New("there is no PostgreSQL; make e2e installs it, as root on Debian")

// Postgres is a PostgreSQL server on a loopback port. It asks for no password.
type Postgres struct {
	URL string // of the database postgres, as the superuser postgres

	programs, data string
	port           int
	settings       []string
	owner          *syscall.Credential // nil for this process's user
	server         *exec.Cmd
	exited         chan struct{} // closed when server has ended
}

// StartPostgres starts a server that ends with the test. That takes a second.
func StartPostgres(t testing.TB) *Postgres {
	t.Helper()
	p, err := NewPostgres("", FreePorts(t, 1)[0], "fsync=off", "shared_buffers=16MB",
		"max_wal_size=64MB", "wal_level=logical")
	if errors.Is(err, ErrNoPostgres) {
		t.Skipf("NOT RUN: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p
}

// NewPostgres starts a server with its files in a new folder of parent, which all users may enter. An empty
// parent means the folder for temporary files.
func NewPostgres(parent string, port int, settings ...string) (p *Postgres, err error) {
	p = &Postgres{port: port, settings: settings}
	p.URL = p.URLOf("postgres", "postgres")
	if p.programs, err = postgresPrograms(); err != nil {
		return nil, err
	}
	if p.data, err = os.MkdirTemp(parent, "quorate-postgres-"); err != nil {
		return nil, err
	}
	if err = p.initialize(); err == nil {
		err = p.Start()
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// postgresPrograms finds the folder of the server's programs, which Debian keeps off the PATH.
func postgresPrograms() (string, error) {
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		return filepath.Dir(found[len(found)-1]), nil
	}
	if initdb, err := exec.LookPath("initdb"); err == nil {
		return filepath.Dir(initdb), nil
	}
	return "", ErrNoPostgres
}

func (p *Postgres) initialize() error {
	if os.Geteuid() == 0 { // PostgreSQL does not run as root
		owner, err := user.Lookup("postgres")
		if err != nil {
			return fmt.Errorf("%w (%w)", ErrNoPostgres, err)
		}
		uid, _ := strconv.Atoi(owner.Uid) // ids are numeric on every system that has a root user
		gid, _ := strconv.Atoi(owner.Gid)
		if err := os.Chown(p.data, uid, gid); err != nil {
			return err
		}
		p.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	initdb := p.command("initdb", "-D", p.data, "-U", "postgres", "-A", "trust", "-E", "UTF8",
		"--no-locale", "--no-sync")
	if out, err := initdb.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, out)
	}
	return nil
}

func (p *Postgres) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(p.programs, program), args...)
	cmd.Dir, cmd.Env = p.data, []string{"LC_ALL=C", "TZ=UTC", "PATH=" + os.Getenv("PATH")}
	cmd.SysProcAttr = withTest()
	if p.owner != nil && cmd.SysProcAttr != nil {
		cmd.SysProcAttr.Credential = p.owner
	}
	return cmd
}

// URLOf returns the URL of a database for a user.
func (p *Postgres) URLOf(user, database string) string {
	return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s", user, p.port, database)
}

// Start starts the server after a Crash, and waits until it accepts connections.
func (p *Postgres) Start() error {
	args := []string{"-D", p.data, "-h", "127.0.0.1", "-p", strconv.Itoa(p.port), "-k", ""}
	for _, s := range p.settings {
		args = append(args, "-c", s)
	}
	server, log, exited := p.command("postgres", args...), &lockedBuffer{}, make(chan struct{})
	server.Stderr = log
	if err := server.Start(); err != nil {
		return err
	}
	p.server, p.exited = server, exited
	go func() { // exits when the process does
		server.Wait()
		close(exited)
	}()
	for deadline := time.After(Patience); !strings.Contains(log.String(), "ready to accept connections"); {
		select {
		case <-time.After(pollEvery):
		case <-exited:
			return fmt.Errorf("PostgreSQL has ended:\n%s", log)
		case <-deadline:
			return fmt.Errorf("PostgreSQL is not ready after %v:\n%s", Patience, log)
		}
	}
	return nil
}

// Crash ends the server at once, so that it has to recover at its next start.
func (p *Postgres) Crash() {
	if p.server != nil {
		p.server.Process.Signal(syscall.SIGQUIT)
		<-p.exited
	}
}

// Close ends the server and removes its files.
func (p *Postgres) Close() {
	p.Crash()
	os.RemoveAll(p.data)
}
