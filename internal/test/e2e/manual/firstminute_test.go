package manual

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestFirstMinute: README works as pasted for a user who already runs NATS: port 4222 is in use, the nats CLI
// has another system selected, with a password, and the shell has that system's address as well.
func TestFirstMinute(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	put := func(name, text string) {
		t.Helper()
		file := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(file), 0o700)
		if err == nil {
			err = os.WriteFile(file, []byte(text), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	root, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	put("bin/.keep", "") // not on the PATH, as after make run
	put("tools/.keep", "")
	for name, target := range map[string]string{"tools/nats": e2e.NATSCLI(t), "bin/quorate": testcluster.Binary(t)} {
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if l, err := net.Listen("tcp", "127.0.0.1:4222"); err == nil { // if this fails, the port is already in use
		defer l.Close()
	}
	for offset := 10; offset <= 50; offset += 10 { // also occupy the first node's port for the HTTP API
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", 5222+offset)); err == nil {
			defer l.Close()
		}
	}
	company, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer company.Close()
	var asked atomic.Int32
	go func() { // exits when the listener closes
		for {
			nc, err := company.Accept()
			if err != nil {
				return
			}
			asked.Add(1)
			nc.Close()
		}
	}()
	url := "nats://" + company.Addr().String()
	put("config/nats/context.txt", "company")
	put("config/nats/context/company.json", `{"url":"`+url+`","user":"me","password":"secret"}`)
	env := append(os.Environ(), "PATH="+dir+"/tools:"+os.Getenv("PATH"), "HOME="+dir, "XDG_CONFIG_HOME="+dir+"/config",
		"XDG_CACHE_HOME="+dir+"/cache", "NATS_URL="+url, "NATS_USER=me", "NATS_PASSWORD=secret")

	nodes := exec.Command(filepath.Join(dir, "bin/quorate"), "dev")
	var said strings.Builder
	welcome, err := os.Create(filepath.Join(dir, "welcome"))
	if err != nil {
		t.Fatal(err)
	}
	defer welcome.Close()
	nodes.Dir, nodes.Env, nodes.Stdout, nodes.Stderr = dir, env, welcome, &said
	if err := nodes.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- nodes.Wait() }() // exits when the process does
	t.Cleanup(func() { nodes.Process.Kill() })
	var curl string
	testcluster.Eventually(t, "the nodes say where they are", func() error {
		text, err := os.ReadFile(welcome.Name())
		curl = regexp.MustCompile(`curl http.*`).FindString(string(text))
		if err == nil && curl == "" {
			err = fmt.Errorf("they say %q", text)
		}
		return err
	})

	readme, err := os.ReadFile(filepath.Join(root, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(readme), "## First append")
	text, _, _ = strings.Cut(text, "\n## ")
	script := ""
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(text, -1) {
		script += block[1]
	}
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	paste := exec.CommandContext(ctx, "bash", "-e", "-c", script+curl+" --fail --noproxy 127.0.0.1\n"+
		"curl --fail --noproxy 127.0.0.1 ${QUORATE_API%%,*}/v1/orders.read.info")
	paste.Dir, paste.Env = dir, env
	out, err := paste.CombinedOutput()
	if err != nil || strings.Contains(string(out), `"error":`) || !strings.Contains(string(out), `"duplicate":true`) ||
		!strings.Contains(string(out), "order-42@0") {
		t.Errorf("%s\n%v\n%s", script, err, out)
	}
	if n := asked.Load(); n > 0 {
		t.Errorf("the system that the nats CLI has selected was asked %d times", n)
	}
	nodes.Process.Signal(os.Interrupt)
	if err := <-ended; err != nil || !strings.Contains(said.String(), "so the HTTP API begins at port") {
		t.Errorf("Ctrl-C: %v\n%s", err, &said)
	}
}
