// Command bench measures Quorate and its peers on one machine and in one run, and prints ratios. Each system
// runs as three servers and gets the same work through its own client. One system is under load at a time
// while the others are idle, in the order A B C B C A. Absolute figures from a small machine mean little, so
// docs/reference/benchmarks.md shows the ratios.
//
//	make bench-quick    the essential rows about appends, reads and disk, in less than five minutes
//	make bench          all rows: also a thousand stores (throughput, idle cost, failover, restart),
//	                    ten thousand that sleep, one view across them, a cluster that grows with
//	                    twice as many, and a store of ten million events
//	go run . -sleeping  only the stores that sleep: -most of them, on the binaries -quorate and -other,
//	                    and the rows across them, on -quorate
//	go run . -pairs     only appends and large reads, on -quorate and -other in turn
//
// Every append that is counted was acknowledged. JetStream acknowledges before its fsync unless sync_interval
// is always; both are measured. If a system fails in a row, the row reports that, and the run continues. When
// interrupted, bench stops its processes, removes its files and writes no results.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// config holds the values of the flags.
type config struct {
	quorate, nats, etcd string
	other               string
	dir                 string
	rounds              int
	slice               time.Duration
	events              int
	stores, most        int
	growing, makers     int
	rest, idle          time.Duration
	big                 int
	limit               time.Duration
	quick, onlySleeping bool
	pairs               bool
	rows, systems       *regexp.Regexp
	out                 string
	markdown            string
	svg                 string
	command             string
}

func main() {
	var c config
	only := flag.String("systems", ".",
		"regular expression of the systems to measure; Quorate is always one of them, and so is its other build")
	rows := flag.String("rows", ".", "regular expression of the rows to measure, by topic or name")
	flag.StringVar(&c.quorate, "quorate", "../bin/quorate", "the quorate binary")
	flag.StringVar(&c.other, "other", "", "another quorate binary, measured as one more system: what a change is worth")
	flag.BoolVar(&c.pairs, "pairs", false, "only compare -quorate with -other, in alternating pairs")
	flag.StringVar(&c.nats, "nats-server", "nats-server", "the nats-server binary")
	flag.StringVar(&c.etcd, "etcd", "etcd", "the etcd binary")
	flag.StringVar(&c.dir, "dir", "", "directory for data, emptied at the end; default a temporary one")
	flag.IntVar(&c.rounds, "rounds", 5, "how often each row is measured for each system")
	flag.DurationVar(&c.slice, "slice", 2*time.Second, "length of one measurement")
	flag.IntVar(&c.events, "events", 300_000, "events in the rows about reading and disk")
	flag.IntVar(&c.stores, "stores", 1000, "stores in the rows about many stores")
	flag.IntVar(&c.most, "most", 10_000,
		"stores in the rows about sleeping stores, of which only Quorate is measured; 0: none")
	flag.IntVar(&c.makers, "makers", 16, "how many of those are made at once")
	flag.IntVar(&c.growing, "grow", 20_000,
		"stores in the rows about a cluster that grows, up to twice -most. A thousand take about two minutes")
	flag.BoolVar(&c.onlySleeping, "sleeping", false,
		"only the rows about sleeping stores; needs neither nats-server nor etcd")
	flag.DurationVar(&c.rest, "rest", 30*time.Second,
		"how long many stores are left alone before their idle cost is measured")
	flag.DurationVar(&c.idle, "idle", 20*time.Second, "how long their idle cost is measured")
	flag.IntVar(&c.big, "big", 10_000_000,
		"events in the rows about a big store; 0: none. Needs about 1.5 GB of disk a million")
	flag.DurationVar(&c.limit, "limit", 3*time.Hour,
		"start no row after this time, except those about a big store and a cluster that grows")
	flag.BoolVar(&c.quick, "quick", false,
		"only the essential rows, three rounds, 60,000 events, none begun after four minutes")
	flag.StringVar(&c.out, "json", "", "write the raw results here")
	flag.StringVar(&c.markdown, "markdown", "", "put the tables between the markers in this file")
	flag.StringVar(&c.svg, "svg", "", "draw bar charts into this directory")
	flag.StringVar(&c.command, "command", "bench "+strings.Join(os.Args[1:], " "),
		"what the report says that it was made with")
	flag.Parse()
	if c.most < 0 || c.makers < 1 || c.onlySleeping && (c.most == 0 || c.quick) {
		fmt.Fprintln(os.Stderr,
			"bench: -makers must be positive and -most not negative; -sleeping needs stores, and excludes -quick")
		os.Exit(2)
	}
	if c.pairs && c.other == "" {
		fmt.Fprintln(os.Stderr, "bench: -pairs needs -other")
		os.Exit(2)
	}
	c.rows, c.systems = regexp.MustCompile(*rows), regexp.MustCompile(*only)
	if c.quick {
		c.rounds, c.events, c.big, c.limit = min(c.rounds, 3), min(c.events, 60_000), 0, min(c.limit, 4*time.Minute)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := run(ctx, c); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, c config) error {
	if err := os.MkdirAll(c.dir, 0o755); c.dir != "" && err != nil {
		return err
	}
	dir, err := os.MkdirTemp(c.dir, "quorate-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	c.dir = dir
	b := &bench{config: c, began: time.Now()}
	r := &b.report
	r.Machine, r.Command, r.Date = machine(c), c.command, time.Now().UTC().Format(time.DateOnly)
	peers := !c.onlySleeping && !c.pairs
	for _, s := range candidates(c) {
		if s.name() == nameQuorate || s.name() == nameOther || peers && c.systems.MatchString(s.name()) {
			b.systems = append(b.systems, s)
			r.Systems = append(r.Systems, s.name())
		}
	}
	fmt.Println(r.Machine)
	defer b.stop()
	if peers {
		b.together(ctx)
	}
	switch {
	case ctx.Err() != nil:
	case c.pairs:
		b.builds(ctx)
	case c.onlySleeping:
		b.cycle(ctx, b.most)
		b.sleeping(ctx, b.most)
		b.across(ctx, b.most)
		b.continuousBackup(ctx, b.most)
		b.grow(ctx, min(b.growing, 2*b.most))
	case c.quick:
		fmt.Println("\nleft out by -quick: 16 and 256 clients, a service of 1, 16 and 64 callers, 4 KiB, " +
			"what users cost, HTTP, a view, a feed, many stores (idle cost, failover, restart), a big store")
	default:
		b.users(ctx)
		b.schemas(ctx)
		b.http(ctx)
		b.clients(ctx)
		b.view(ctx)
		b.feed(ctx)
		b.profile(ctx)
		b.many(ctx, b.stores)
		b.cycle(ctx, b.most)
		b.sleeping(ctx, b.most)
		b.across(ctx, b.most)
		b.continuousBackup(ctx, b.most)
		b.grow(ctx, min(b.growing, 2*b.most))
		b.big(ctx)
	}
	if ctx.Err() != nil {
		return errors.New("interrupted; nothing is kept")
	}
	fmt.Println()
	for _, line := range r.verdicts() {
		fmt.Println(line)
	}
	fmt.Printf("took %s\n", time.Since(b.began).Round(time.Second))
	return publish(c, r)
}

func publish(c config, r *report) error {
	if c.out != "" {
		raw, err := json.MarshalIndent(r, "", "  ")
		if err == nil {
			err = os.WriteFile(c.out, raw, 0o644)
		}
		if err != nil {
			return err
		}
	}
	if c.svg != "" {
		if err := draw(c.svg, r); err != nil {
			return err
		}
	}
	if c.markdown != "" {
		return writeMarkdown(c.markdown, r)
	}
	return nil
}

// machine returns one line with the hardware, the file system, and the versions of the measured programs.
func machine(c config) string {
	model, memory := "?", "?"
	if raw, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		if m := regexp.MustCompile(`model name\s*:\s*(.*)`).FindSubmatch(raw); m != nil {
			model = string(m[1])
		}
	}
	if raw, err := os.ReadFile("/proc/meminfo"); err == nil {
		if m := regexp.MustCompile(`MemTotal:\s*(\d+)`).FindSubmatch(raw); m != nil {
			var kib int
			fmt.Sscan(string(m[1]), &kib)
			memory = fmt.Sprintf("%d GiB", (kib+1<<19)>>20)
		}
	}
	out := func(name string, arg ...string) string {
		b, err := exec.Command(name, arg...).CombinedOutput()
		if err != nil {
			return name + " ?"
		}
		line, _, _ := strings.Cut(strings.TrimSpace(string(b)), "\n")
		return line
	}
	return strings.Join([]string{
		fmt.Sprintf("%d cores (%s)", runtime.NumCPU(), model), memory, "Linux " + out("uname", "-r"),
		out("stat", "-f", "-c", "%T", c.dir), runtime.Version(), out(c.quorate, "--version"),
		out(c.nats, "--version"), out(c.etcd, "--version"), "PostgreSQL " + testcluster.PostgresVersion(),
	}, ", ")
}
