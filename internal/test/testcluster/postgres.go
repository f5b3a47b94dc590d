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
func NewPostgres(parent string, port int, settings ...string) (*Postgres, error) {
	return newPostgres(parent, port, settings, "initdb", "-U", "postgres", "-A", "trust", "-E", "UTF8",
		"--no-locale", "--no-sync")
}

// NewStandby starts a server that replicates p, as NewPostgres does.
func (p *Postgres) NewStandby(parent string, port int) (*Postgres, error) {
	return newPostgres(parent, port, p.settings, "pg_basebackup", "-d", p.URL, "-R", "-c", "fast", "--no-sync")
}

// newPostgres starts a server whose folder the program has filled.
func newPostgres(parent string, port int, settings []string, program string, args ...string) (p *Postgres, err error) {
	p = &Postgres{port: port, settings: settings}
	p.URL = p.URLOf("postgres", "postgres")
	if p.programs, err = postgresPrograms(); err != nil {
		return nil, err
	}
	if p.data, err = os.MkdirTemp(parent, "quorate-postgres-"); err != nil {
		return nil, err
	}
	if err = p.initialize(program, args); err == nil {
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

// PostgresVersion returns the version of the installed server, or a question mark.
func PostgresVersion() string {
	programs, _ := postgresPrograms()
	out, _ := exec.Command(filepath.Join(programs, "postgres"), "--version").Output()
	if words := strings.Fields(string(out)); len(words) > 2 {
		return words[2]
	}
	return "?"
}

func (p *Postgres) initialize(program string, args []string) error {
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
	if out, err := p.command(program, append(args, "-D", p.data)...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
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
	for deadline := time.After(Patience); !strings.Contains(log.String(), "ready to accept"); {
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

// Server returns the server's main process.
func (p *Postgres) Server() *exec.Cmd { return p.server }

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
