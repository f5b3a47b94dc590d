package main

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// outcome is what became of many operations.
type outcome struct {
	took                []time.Duration // sorted
	all                 time.Duration
	refused, unanswered int
}

func (o outcome) at(percent int) time.Duration {
	return o.took[(len(o.took)*percent+99)/100-1].Round(100 * time.Microsecond)
}

func (o outcome) String() string {
	return fmt.Sprintf("median %v, 99 %% %v, slowest %v, all within %v, %d refused, %d unanswered", o.at(50), o.at(99), o.at(100), o.all, o.refused, o.unanswered)
}

// each does op n times, so many at once. It prints the first errors, and progress.
func each(n, workers int, op func(i int) error) (o outcome) {
	var next atomic.Int64
	var mu sync.Mutex
	var wg sync.WaitGroup
	t, told := time.Now(), time.Now()
	for range workers {
		wg.Go(func() {
			for i := int(next.Add(1) - 1); i < n; i = int(next.Add(1) - 1) {
				t := time.Now()
				err := op(i)
				took := time.Since(t)
				mu.Lock()
				o.took = append(o.took, took)
				if errors.As(err, new(refusal)) {
					o.refused++
				} else if err != nil {
					o.unanswered++
				}
				if err != nil && o.refused+o.unanswered < 4 {
					say("  %v", err)
				}
				if time.Since(told) > 20*time.Second {
					told = time.Now()
					say("  %d of %d", len(o.took), n)
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	o.all = since(t)
	slices.Sort(o.took)
	return o
}

// insist repeats op for up to two minutes, and counts the repetitions.
func insist(retries *atomic.Int64, op func() error) error {
	for t := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		err := op()
		if err == nil || time.Since(t) > 2*time.Minute {
			return err
		}
		if retries.Add(1) < 3 {
			say("  again: %v", err)
		}
	}
}

func appendTo(at, store int, timeout time.Duration) error {
	return request(at, fmt.Sprintf("es.t%d.write.append.s", store), `{"events":[{"type":"T","data":1}]}`, timeout)
}

// spread returns the i-th of n stores that are spread over all.
func spread(i, n int) int { return i * state.Made / n }

func used() int { return min(*inUse, state.Made) }

// makeStore may be repeated: a run that is cut off has made more than it has noted.
func makeStore(s int, retries *atomic.Int64) error {
	for _, step := range [][2]string{
		{"es.config.write.put.t%d", ""},
		{"es.t%d.write.append.s", `{"events":[{"id":"a","type":"T","data":1},{"id":"b","type":"T","data":2}]}`},
		{"es.t%d.write.subscription.create.mail", ""},
	} {
		err := insist(retries, func() error { return request(s, fmt.Sprintf(step[0], s), step[1], 20*time.Second) })
		if err != nil || *bare {
			return err
		}
	}
	return nil
}

func makeStores() {
	todo, t := wanted-state.Made, time.Now()
	if todo <= 0 {
		return
	}
	var rates []float64
	for state.Made < wanted {
		from, to := state.Made, min(wanted, state.Made+(todo+9)/10)
		var retries atomic.Int64
		t, c := time.Now(), cpu()
		for state.Made < to {
			n := min(1000, to-state.Made)
			o := each(n, *makers, func(i int) error { must(makeStore(state.Made+i, &retries)); return nil })
			state.Made += n
			save()
			if state.Made < to {
				say("  %d stores, %.0f/s, median %v, 99 %% %v, %s", state.Made, float64(n)/o.all.Seconds(), o.at(50), o.at(99), mem())
			}
		}
		n := float64(to - from)
		rates = append(rates, n/time.Since(t).Seconds())
		say("= making %d to %d: %.1f/s, %.1f ms of processor each, %d retries, awake %v, %s", from, to, rates[len(rates)-1], 1000*(cpu()-c)/n, retries.Load(), awake(), mem())
	}
	say("= making %d stores: %v, first tenth %.1f/s, last tenth %.1f/s (goal 100)", todo, since(t), rates[0], rates[len(rates)-1])
}

// awaitSleep waits until no store is awake. If that is not reached, it returns a remark for the figure.
func awaitSleep() (remark string) {
	for t, n := time.Now(), 1; ; n++ {
		switch a := awake(); {
		case slices.Min(a[:]) >= 0 && slices.Max(a[:]) <= 1: // config never sleeps
			say("  all asleep after %v: %v", since(t), gauge("quorate_stores_asleep"))
			return ""
		case a[0] == missing:
			time.Sleep(min(*patience, 30*time.Second))
			return " [NOT KNOWN TO SLEEP: no metric quorate_stores_awake]"
		case time.Since(t) > *patience:
			return fmt.Sprintf(" [NOT ALL ASLEEP: awake %v]", a)
		case n%5 == 0:
			say("  awake %v", a)
		}
		time.Sleep(2 * time.Second)
	}
}

func idle() {
	remark := awaitSleep()
	t, c := time.Now(), cpu()
	time.Sleep(2 * time.Minute) // Go collects garbage once in that time
	say("= idle: %.3f core for all three (goal 0.05), %s%s", (cpu()-c)/time.Since(t).Seconds(), mem(), remark)
	say("= a sleeping store and node, beyond an empty node: %s (goal 3)%s", memoryIn("%.2f", "KB", 1000*float64(state.Made), state.Empty), remark)
}

// wakeSome appends once to n sleeping stores, other ones each time.
func wakeSome(n, atOnce int) string {
	remark := awaitSleep()
	stores, c := rand.Perm(state.Made), cpu()
	o := each(n, atOnce, func(i int) error { return appendTo(i, stores[i], time.Minute) })
	return fmt.Sprintf("%v, %.1f ms of processor each%s", o, 1000*(cpu()-c)/float64(n), remark)
}

func first() {
	n := min(500, state.Made)
	say("= first append to %d sleeping stores (goal 30 ms, 100 ms): %s", n, wakeSome(n, 1))
}

func burst() {
	say("= %d sleeping stores at once (goal 10 s, none refused): %s", used(), wakeSome(used(), used()))
}

func appendToUsed() outcome {
	return each(used(), 64, func(i int) error { return appendTo(i, spread(i, used()), time.Minute) })
}

// useOnly appends to the stores in use until they are awake, and no others.
func useOnly() {
	for t := time.Now(); ; time.Sleep(2 * time.Second) {
		o, a := appendToUsed(), awake()
		if o.all < 4*time.Second && slices.Max(a[:]) <= used()+1 || time.Since(t) > *patience {
			say("  %d in use, awake %v", used(), a)
			return
		}
	}
}

func use() {
	useOnly()
	var acknowledged, failed atomic.Int64
	t := time.Now()
	o := each(64, 64, func(client int) error {
		for i := client; time.Since(t) < 10*time.Second; i += 64 {
			if appendTo(client, spread(i%used(), used()), 20*time.Second) == nil {
				acknowledged.Add(1)
			} else {
				failed.Add(1)
			}
		}
		return nil
	})
	say("= %d in use, 64 clients: %.0f appends/s, %d failed, %s", used(), float64(acknowledged.Load())/o.all.Seconds(), failed.Load(), mem())
}

// killOne gives each store in use a writer, which gives an append up after 500 ms, as in make bench.
func killOne() {
	useOnly()
	led := gauge("quorate_stores_led")
	victim := slices.Index(led[:], slices.Max(led[:]))
	var retries atomic.Int64
	took, t := make([]time.Duration, used()), time.Now()
	stop(syscall.SIGKILL, victim)
	o := each(used(), used(), func(i int) error {
		defer func() { took[i] = time.Since(t) }()
		return insist(&retries, func() error { return appendTo(i, spread(i, used()), 500*time.Millisecond) })
	})
	slices.Sort(took)
	o.took, o.all = took, since(t)
	say("= kill -9 of n%d (they lead %v), those in use take writes (goal 99 %% 1 s): %v, %d retries", victim+1, led, o, retries.Load())
	say("= n%d starts again: ready after %v", victim+1, start(victim))
	time.Sleep(5 * time.Second)
}

func restartAll() {
	useOnly()
	stop(syscall.SIGKILL, 0, 1, 2)
	say("= restart of all: ready after %v (goal 7 s), %.1f s of processor, %s", start(0, 1, 2), cpu(), mem())
	say("= then an append to each in use: %v, awake %v", appendToUsed(), awake())
}

func appendToEach() {
	o := each(state.Made, 64, func(s int) error { return appendTo(s, s, 20*time.Second) })
	say("= an append to each: %.0f/s, %v, %s", float64(state.Made)/o.all.Seconds(), o, mem())
}

// pause has two nodes stand still, as on a host that is moved or out of memory: every leader loses its majority.
func pause() {
	d, err := time.ParseDuration(cmp.Or(os.Getenv("PAUSE"), "5s"))
	must(err)
	hogs, _ := strconv.Atoi(os.Getenv("HOGS"))
	for range hogs { // other programs want the processor for a minute
		h := exec.Command("timeout", "60", "sh", "-c", "while :; do :; done")
		must(h.Start())
		defer h.Process.Signal(syscall.SIGTERM)
	}
	nodes[1].Signal(syscall.SIGSTOP)
	nodes[2].Signal(syscall.SIGSTOP)
	time.Sleep(d)
	nodes[1].Signal(syscall.SIGCONT)
	nodes[2].Signal(syscall.SIGCONT)
	for t := time.Now(); time.Since(t) < 4*time.Minute; time.Sleep(2 * time.Second) {
		o := each(300, 300, func(i int) error { return appendTo(0, spread(i, 300), time.Second) })
		without := o.refused + o.unanswered
		say("= %.1f s after a pause of %v: %.1f %% of %d stores take no write", time.Since(t).Seconds(), d, float64(without)/3, state.Made)
		if without == 0 && time.Since(t) > 3*time.Second {
			return
		}
	}
}

func disk() {
	out, _ := exec.Command("du", "-sm", dir).Output()
	say("= disk, all three: %d MiB", number("\n"+string(out), ""))
}
