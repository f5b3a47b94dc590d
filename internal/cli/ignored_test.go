package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/internal/test/testports"
)

// stopsOnServing is a log that stops its node as soon as the node starts serving.
type stopsOnServing struct {
	stop func()
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func (l *stopsOnServing) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("the node serves")) {
		l.stop()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

// serveWith starts a node with the settings in a file, and stops it again if it starts.
func serveWith(t *testing.T, data, settings string) (code int, log string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "quorate.yaml")
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{"server", "--config", file, "--data", data, "--http", "none"}
	for i, port := range testports.Free(t, 3) {
		args = append(args, []string{"--listen", "--cluster-listen", "--raft-listen"}[i],
			fmt.Sprint("127.0.0.1:", port))
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	l := &stopsOnServing{stop: stop}
	code = run(&env{ctx: ctx, stdout: io.Discard, stderr: l}, args)
	l.mu.Lock()
	defer l.mu.Unlock()
	return code, l.text.String()
}

// TestKeysOfOtherCommands: the server names each key that it ignores, and refuses to start if such
// a key looks like a protection that it lacks.
func TestKeysOfOtherCommands(t *testing.T) {
	cert, key := certificate(t)
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	public, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	admin, tls := "admin: "+public+"\n", fmt.Sprintf("tls-cert: %s\ntls-key: %s\n", cert, key)
	open, guarded := t.TempDir(), t.TempDir()
	for _, row := range []struct {
		what, data, settings string
		code                 int
		named                []string
	}{
		{"a client's certificate", open, "tlscert: a.crt\ntlskey: a.key", exitUsage, []string{"tlscert"}},
		{"a client's authority", open, admin + "TLSCA: ca.pem", exitUsage, []string{"TLSCA"}},
		{"a password", open, tls + "password: hush", exitUsage, []string{"password"}},
		{"a feed's secret", open, "secret_file: s", exitUsage, []string{"secret_file"}},
		{"no protection", open, "timeout: 5s\npassword:\nsubject-prefix: es",
			exitDone, []string{"timeout", "password"}},
		{"TLS is on", open, tls + "tlsca: ca.pem", exitDone, []string{"tlsca"}},
		{"an admin does not close a cluster that exists", open, admin + "creds: a.creds", exitUsage, []string{"creds"}},
		{"a new cluster with an admin", guarded, admin + "user: me\npassword: hush",
			exitDone, []string{"user", "password"}},
		{"a cluster that requires users", guarded, admin + "creds: a.creds", exitDone, []string{"creds"}},
	} {
		code, log := serveWith(t, row.data, row.settings)
		if code != row.code || strings.Contains(log, "hush") {
			t.Errorf("%s: exit code %d, want %d, and no password in the log:\n%s", row.what, code, row.code, log)
		}
		if warned := strings.Count(log, " key="); code == exitDone && warned != len(row.named) {
			t.Errorf("%s: warnings about %d keys, want %q:\n%s", row.what, warned, row.named, log)
		}
		for _, name := range row.named {
			if !strings.Contains(log, " key="+name+" ") && !strings.Contains(log, `"`+name+`"`) {
				t.Errorf("%s: the log does not name %s:\n%s", row.what, name, log)
			}
		}
	}
}

func TestVariablesOfOtherCommands(t *testing.T) {
	t.Setenv("QUORATE_TLSCERT", "node.crt")
	if code, log := serveWith(t, t.TempDir(), ""); code != exitDone || !strings.Contains(log, "QUORATE_TLSCERT") {
		t.Errorf("exit code %d, want a node that starts and names the variable:\n%s", code, log)
	}
}
