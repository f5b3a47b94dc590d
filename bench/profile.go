package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/pprof/profile"
)

// profileLength is how long the nodes' processor time is sampled under each load.
const profileLength = 10 * time.Second

// profiled is where the processor time of Quorate's three nodes went under one load.
type profiled struct {
	Load   string
	Rate   float64            // acknowledged appends per second during the profile
	Micro  map[string]float64 // microseconds per append for all three nodes together, by part
	Counts counts             // per append and node
}

// parts are the categories of a CPU profile. A sample belongs to the first part that matches its stack
// (outermost call last), so inner parts are listed before the parts that call them.
var parts = []struct {
	name string
	has  *regexp.Regexp
}{
	{"garbage collection",
		regexp.MustCompile(`runtime\.(gcBgMark|gcDrain|bgsweep|bgscavenge|gcAssist|gcStart|gcMarkDone)`)},
	{"state files: flush to bbolt", regexp.MustCompile(`fsm\.\(\*FSM\)\.([fF]lush|commit)`)},
	{"log: pwrite and fdatasync", regexp.MustCompile(`syscall\.(Fdatasync|Pwrite|pwrite)`)},
	{"state machine: apply", regexp.MustCompile(`quorate/stores/fsm\.`)},
	{"log: the rest", regexp.MustCompile(`quorate/raftnode/wal\.`)},
	{"transport between nodes", regexp.MustCompile(`quorate/raftnode/transport\.`)},
	{"hashicorp/raft", regexp.MustCompile(`hashicorp/raft\.`)},
	{"raftnode: notices, leadership", regexp.MustCompile(`quorate/raftnode\.`)},
	{"requests: decode, gather, answer", regexp.MustCompile(`quorate/(natsbus(/\w+)?|stores|api)\.`)},
	{"nats.go in the nodes", regexp.MustCompile(`nats-io/nats(\.go|%2ego)`)},
	{"nats-server", regexp.MustCompile(`nats-io/nats-server/`)},
	{"Go's scheduler",
		regexp.MustCompile(`runtime\.(schedule|findRunnable|park_m|mcall|mstart|goexit0|sysmon|gosched)`)},
}

const otherPart = "the rest"

func partOf(stack string) string {
	for _, p := range parts {
		if p.has.MatchString(stack) {
			return p.name
		}
	}
	return otherPart
}

// profile samples Quorate's nodes under several loads, alone on the machine.
func (b *bench) profile(ctx context.Context) {
	row := newResult(topicAppends, "profile", "appends/s")
	if ctx.Err() != nil || !b.wanted(row) || b.late(row) {
		return
	}
	for _, s := range b.systems {
		q, ok := s.(*quorate)
		if !ok {
			continue
		}
		q.pprof = true
		for range b.start(ctx, q) {
			if err := b.profileOf(ctx, q, row); err != nil && ctx.Err() == nil {
				b.report.Skipped = append(b.report.Skipped, fmt.Sprintf("where the processor time goes: %v", err))
			}
			q.stop()
		}
		q.pprof = false
		return
	}
}

func (b *bench) profileOf(ctx context.Context, q *quorate, row *result) error {
	made := 0
	for _, k := range []struct {
		clients, stores int
		service         bool
	}{{1, 1, false}, {256, 1, true}, {64, 1, false}, {64, busy, false}, {64, b.stores, false}} {
		if k.stores == 0 {
			continue
		}
		if k.stores > made {
			if err := makeStores(ctx, q, made, k.stores, 16); err != nil {
				return err
			}
			made = k.stores
		}
		if err := wake(ctx, q, 0, k.stores); err != nil { // before the samples begin
			return err
		}
		name := fmt.Sprintf("%s, %s", count(k.clients, "client"), count(k.stores, "store"))
		from := system(q)
		if k.service {
			name, from = "a service, "+count(k.clients, "caller"), library{q}
		}
		b.progress("profile of %s", name)
		samples := make([]*profile.Profile, 3)
		var before, after counts
		sampled := make(chan error, 1)
		go func() { // exits when sampling is over or ctx is done
			wait(ctx, time.Second) // while the load begins
			var errs [3]error
			before, errs[0] = q.counts(ctx)
			errs[1] = all(3, 3, func(i int) (err error) {
				samples[i], err = q.sample(ctx, i, profileLength)
				return err
			})
			after, errs[2] = q.counts(ctx)
			sampled <- errors.Join(errs[:]...)
		}()
		rate, err := load(ctx, from, row, workload{clients: k.clients, shared: k.service, stores: k.stores, size: 256},
			profileLength+2*time.Second)
		if serr := <-sampled; err == nil {
			err = serr
		}
		if err != nil {
			return err
		}
		p := profiled{name, rate, map[string]float64{}, after.per(before, rate*profileLength.Seconds())}
		for _, s := range samples {
			for part, spent := range timeByPart(s) {
				p.Micro[part] += spent.Seconds() / profileLength.Seconds() / rate * 1e6
			}
		}
		b.report.Profiles = append(b.report.Profiles, p)
	}
	return nil
}

// sample fetches a node's CPU profile.
func (q *quorate) sample(ctx context.Context, node int, length time.Duration) (*profile.Profile, error) {
	url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%.0f", q.addr(node, 3), length.Seconds())
	raw, err := get(ctx, url)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", url, err)
	}
	return profile.ParseData(raw)
}

// timeByPart divides the time in a CPU profile among the parts.
func timeByPart(p *profile.Profile) map[string]time.Duration {
	spent := make(map[string]time.Duration)
	last := len(p.SampleType) - 1 // the last value is nanoseconds; the one before it is the count
	for _, s := range p.Sample {
		var stack strings.Builder
		for _, at := range s.Location {
			for _, line := range at.Line {
				stack.WriteString(line.Function.Name + " ")
			}
		}
		spent[partOf(stack.String())] += time.Duration(s.Value[last])
	}
	return spent
}

// profileTable shows where the time went. Parts are sorted by their size under the last load, largest first.
func profileTable(profiles []profiled) string {
	if len(profiles) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\n### Where Quorate's processor time goes\n\n" +
		wrap("Microseconds per append, of all three nodes together, by what is on the stack. "+
			"These are CPU profiles of the nodes under load (`quorate server --pprof`), without the clients' own time.",
			"") + "\n| what |")
	var names []string
	for _, p := range profiles {
		fmt.Fprintf(&b, " %s |", p.Load)
		for part := range p.Micro {
			if !slices.Contains(names, part) {
				names = append(names, part)
			}
		}
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(profiles)) + "\n")
	biggest := profiles[len(profiles)-1].Micro
	slices.SortFunc(names, func(x, y string) int {
		if biggest[x] != biggest[y] {
			return int(biggest[y]*1e3) - int(biggest[x]*1e3)
		}
		return strings.Compare(x, y)
	})
	line := func(name string, of func(p profiled) float64) {
		fmt.Fprintf(&b, "| %s |", name)
		for _, p := range profiles {
			fmt.Fprintf(&b, " %.0f |", of(p))
		}
		b.WriteString("\n")
	}
	for _, name := range names {
		line(name, func(p profiled) float64 { return p.Micro[name] })
	}
	line("**together**", func(p profiled) (sum float64) {
		for _, v := range p.Micro {
			sum += v
		}
		return sum
	})
	line("appends/s meanwhile", func(p profiled) float64 { return p.Rate })
	line("per append and node: allocations", func(p profiled) float64 { return p.Counts.Allocations })
	line("per append and node: allocated bytes", func(p profiled) float64 { return p.Counts.Bytes })
	line("per 100 appends and node: reads and writes",
		func(p profiled) float64 { return 100 * p.Counts.ReadsAndWrites })
	return b.String()
}
