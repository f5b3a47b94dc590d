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
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/internal/test/testports"
)

// TestTutorial follows docs/start/tutorial.md word for word, in an empty folder. Of the page's two ways to get
// Quorate's packages, it uses the clone. Only the ports differ from the page.
func TestTutorial(t *testing.T) {
	t.Parallel()
	e2e.Needs(t, "curl")
	r := newTutorialReader(t)
	page := strings.ReplaceAll(e2e.ManualPage(t, "start/tutorial.md"), tutorialAddress, r.address)
	steps := tutorialStep.FindAllStringSubmatch(page, -1)
	if fences := strings.Count(page, "\n```"); fences != 2*len(steps) {
		t.Fatalf("the page has %d fences, and %d steps were found", fences, len(steps))
	}
	for _, step := range steps {
		r.follow(step[1], step[2], step[3])
	}
	if !strings.HasPrefix(r.printed, "ok") {
		t.Errorf("the tutorial does not end with tests that pass:\n%s", r.printed)
	}
	r.Paste(fmt.Sprintf(`diff <(ls *.go) <(ls ~/quorate/examples/tutorial)
		for file in *.go; do sed s/%s/%s/ $file | diff -u - ~/quorate/examples/tutorial/$file; done`,
		r.address, tutorialAddress))
}

const (
	tutorialAddress = "127.0.0.1:8080"
	compileTime     = 10 * time.Minute // with an empty cache, on a busy machine
)

var (
	// tutorialStep finds a block with the line of text before it, if there is one, and its language.
	tutorialStep = regexp.MustCompile("(.*)\n\n```(\\w*)\n((?s:.*?)\n)```")
	saveAs       = regexp.MustCompile(`^Save this as \[(\w+\.go)\]`)
	timesPrinted = regexp.MustCompile(`\d{4}-\d\d-\d\dT\S+|\d+\.\d+s|\(cached\)`)
)

type tutorialReader struct {
	*e2e.ReaderShell
	address     string // the service's address
	sourced     string // what the reader's terminals have sourced
	printed     string // output of the last commands
	stopService func()
}

func newTutorialReader(t *testing.T) *tutorialReader {
	settings, err := exec.Command("go", "env", "GOCACHE", "GOMODCACHE", "GOENV", "GOFLAGS").Output()
	if err != nil {
		t.Fatal(err)
	}
	root, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	of := strings.Split(string(settings), "\n")
	r := &tutorialReader{address: fmt.Sprint("127.0.0.1:", testcluster.FreePorts(t, 1)[0]), stopService: func() {}}
	r.ReaderShell = e2e.NewReaderShell(t, "GOCACHE="+of[0], "GOMODCACHE="+of[1], "CLONE="+root, "GOENV="+of[2],
		"GOFLAGS="+of[3]+" -vet=off -ldflags=-s", // faster; make lint vets the same files
		"GOWORK=", "no_proxy=127.0.0.1", fmt.Sprint("QUORATE_PORT_OFFSET=", devPortOffset(t)))
	r.Patience = compileTime
	r.Paste(`ln -s "$CLONE" ~/quorate; go telemetry off`) // without this, a telemetry process may outlive the test
	return r
}

// devPortOffset returns an offset that moves the ports of quorate dev onto ports reserved for the test.
func devPortOffset(t *testing.T) int {
	return testports.FreeOffset(t, 4222, 4223, 4224, 6222, 6223, 6224, 7222, 7223, 7224, 8222, 8223, 8224)
}

// follow does what the page says to do with a block.
func (r *tutorialReader) follow(says, language, block string) {
	r.T.Helper()
	switch name := saveAs.FindStringSubmatch(says); {
	case language == "sh":
		r.run(block)
	case language == "":
		words := func(s string) string {
			return strings.Join(strings.Fields(timesPrinted.ReplaceAllString(s, "")), " ")
		}
		if words(r.printed) != words(block) {
			r.T.Fatalf("the page shows\n%sand the commands print\n%s", block, r.printed)
		}
	case name != nil:
		r.save(name[1], block)
	case says == "Add this to `newService`, above `return s`:":
		r.save("service.go", strings.Replace(r.Paste("cat service.go"), "\treturn s\n", block+"\treturn s\n", 1))
	default:
		r.T.Fatalf("the page does not say what to do with\n%s", block)
	}
}

func (r *tutorialReader) save(name, text string) {
	r.T.Helper()
	if err := os.WriteFile(filepath.Join(r.Dir, name), []byte(text), 0o644); err != nil {
		r.T.Fatal(err)
	}
}

func (r *tutorialReader) run(commands string) {
	r.T.Helper()
	switch {
	case strings.HasPrefix(commands, "go get "): // the test uses the clone instead of go get
	case strings.HasPrefix(commands, ". "):
		r.sourced += commands
	case strings.HasPrefix(commands, "quorate dev"):
		r.leaveRunning(commands, func() bool {
			info, err := os.Stat(filepath.Join(r.Dir, "dev-data/env"))
			return err == nil && info.Size() > 0
		})
	case strings.HasPrefix(commands, "go run "):
		r.stopService()
		r.stopService = r.leaveRunning(commands, func() bool {
			conn, err := net.Dial("tcp", r.address)
			return err == nil && conn.Close() == nil
		})
	default:
		r.printed = r.Paste(r.sourced + commands)
	}
}

// leaveRunning starts a program in a terminal of its own, waits until it is up, and returns a function that
// sends it Ctrl-C.
func (r *tutorialReader) leaveRunning(commands string, up func() bool) (interrupt func()) {
	r.T.Helper()
	ctx, kill := context.WithTimeout(r.T.Context(), 2*compileTime)
	var said strings.Builder
	cmd, ended := r.Command(ctx, r.sourced+commands), make(chan struct{})
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := cmd.Start(); err != nil {
		r.T.Fatal(err)
	}
	go func() { cmd.Wait(); close(ended) }() // exits when the process does
	r.T.Cleanup(func() {
		kill()
		<-ended
		if r.T.Failed() {
			r.T.Logf("%s%s", commands, &said)
		}
	})
	for !up() {
		select {
		case <-ended:
			r.T.Fatalf("%shas ended", commands)
		case <-time.After(20 * time.Millisecond):
		}
	}
	return func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
		<-ended
	}
}
