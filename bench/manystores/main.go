// Command manystores starts three nodes, makes many stores, and prints what they cost. See usage.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const usage = `manystores [flags] BIN N [PORT]

Phases, in any order and as often as wanted:
  make     the stores up to N that are not there yet, each with two events and a subscription
  idle     waits until all sleep; processor time over 2 min, and memory
  first    waits until all sleep; the first append to 500 stores, one after the other
  burst    waits until all sleep; one append to each of -use stores in the same instant, no retries
  use      64 clients append to the stores in use for 10 s; rate and memory
  kill     kill -9 of the node that leads most of those in use; it starts again
  restart  kill -9 of all nodes while stores are in use; they start again
  each     an append to every store
  pause    two nodes stand still for $PAUSE (5s), beside $HOGS programs that want the processor
  disk     what the files take
  90s      any duration: does nothing, for pprof say

With PAUSE in the environment the phases are make,each,pause. The nodes get the environment
(QUORATE_SLEEP_AFTER, GOGC). Figures begin with "=". SIGINT and SIGTERM lose nothing of -dir.

`

var (
	keep     = flag.String("dir", "", "keep the data here, and go on from what is there; default: a temporary directory")
	chosen   = flag.String("phases", "", "default "+usualPhases)
	inUse    = flag.Int("use", 1000, "stores in use")
	makers   = flag.Int("makers", 16, "stores that are made at once")
	bare     = flag.Bool("bare", false, "make stores without events and subscription")
	patience = flag.Duration("patience", 3*time.Minute, "how long to wait for stores to fall asleep")
)

const usualPhases = "make,30s,idle,first,burst,use,kill,restart,disk"

var phases = map[string]func(){
	"make": makeStores, "idle": idle, "first": first, "burst": burst, "use": use, "kill": killOne,
	"restart": restartAll, "each": appendToEach, "pause": pause, "disk": disk,
}

var (
	bin, dir string
	wanted   int
	began    = time.Now()
	// state is what the next run needs.
	state = struct {
		Port, Made int
		Empty      [3]memory // of the nodes before they had stores
	}{Port: 28000}
)

func main() {
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage); flag.PrintDefaults() }
	flag.Parse()
	bin = flag.Arg(0)
	if wanted, _ = strconv.Atoi(flag.Arg(1)); wanted < 1 || flag.NArg() > 3 || *inUse < 1 || *makers < 1 {
		flag.Usage()
		os.Exit(2)
	}
	if *chosen == "" {
		if *chosen = usualPhases; os.Getenv("PAUSE") != "" {
			*chosen = "make,each,pause"
		}
	}
	names := strings.Split(*chosen, ",")
	for _, name := range names {
		if d, err := time.ParseDuration(name); err == nil {
			phases[name] = func() { time.Sleep(d) }
		} else if phases[name] == nil {
			must(fmt.Errorf("there is no phase %q; see -h", name))
		}
	}
	prepare()
	if state.Made == 0 && names[0] != "make" {
		must(errors.New("there are no stores yet: begin with the phase make"))
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() { <-signals; end(1) }()
	say("= start with %d stores: all ready after %v", state.Made, start(0, 1, 2))
	if state.Empty[0].RSS == 0 {
		time.Sleep(2 * time.Second)
		state.Empty = memories()
		save()
		say("= without stores: %s", mem())
	}
	for _, name := range names {
		say("-- %s", name)
		phases[name]()
	}
	end(0)
}

// prepare finds the directory and reads what an earlier run left.
func prepare() {
	var err error
	if dir = *keep; dir == "" {
		dir, err = os.MkdirTemp("", "many")
		must(err)
	}
	must(os.MkdirAll(dir, 0o755))
	if raw, err := os.ReadFile(filepath.Join(dir, "manystores.json")); !errors.Is(err, os.ErrNotExist) {
		must(err)
		must(json.Unmarshal(raw, &state))
	}
	if flag.NArg() > 2 {
		state.Port, err = strconv.Atoi(flag.Arg(2))
		must(err)
	}
	must(portsFree())
	say("data and logs in %s", dir)
	const tmpfs = 0x01021994
	if fs := new(syscall.Statfs_t); syscall.Statfs(dir, fs) == nil && fs.Type == tmpfs {
		say("WARNING: that is memory, where syncs cost nothing; use -dir or TMPDIR")
	}
}

func save() {
	raw, err := json.Marshal(state)
	must(err)
	path := filepath.Join(dir, "manystores.json")
	must(os.WriteFile(path+".new", raw, 0o644))
	must(os.Rename(path+".new", path))
}

func say(format string, args ...any) {
	fmt.Printf("[%6s] %s\n", time.Since(began).Round(time.Second), fmt.Sprintf(format, args...))
}

func must(err error) {
	if err != nil {
		say("FAILED: %v", err)
		end(1)
	}
}

// ending is held for good by end, so that no node starts afterwards.
var ending sync.Mutex

func end(code int) {
	ending.Lock()
	if nodes[0] != nil {
		c := exec.Command("sh", "-c", "cat n?.log | cut -c30-130 | tr -d 0-9 | sort | uniq -c | sort -rn | head -8")
		c.Dir = dir
		out, _ := c.Output()
		say("warnings:\n%s", out)
		if *keep != "" {
			stop(syscall.SIGTERM, 0, 1, 2)
			say("%d stores are kept in %s", state.Made, dir)
		}
		stop(syscall.SIGKILL, 0, 1, 2)
	}
	if *keep == "" && dir != "" {
		os.RemoveAll(dir)
	}
	os.Exit(code)
}
