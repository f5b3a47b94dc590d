package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
)

type node struct {
	*os.Process
	nc      *nats.Conn
	stopped atomic.Bool // by us
	gone    chan struct{}
}

var nodes [3]*node

func addr(node, port int) string { return fmt.Sprintf("127.0.0.1:%d", state.Port+10*node+port) }

// portsFree keeps a run from talking to the nodes of another.
func portsFree() error {
	for i := range 12 {
		l, err := net.Listen("tcp", addr(i/4, i%4))
		if err != nil {
			return fmt.Errorf("%w; give another PORT", err)
		}
		l.Close()
	}
	return nil
}

// launch starts a node. Its log is that of this run; the one before is kept beside it.
func launch(i int) error {
	ending.Lock()
	defer ending.Unlock()
	args := []string{"server", "--name", fmt.Sprintf("n%d", i+1), "--data", filepath.Join(dir, strconv.Itoa(i)), "--expect", "3", "--log-level", "warn", "--pprof",
		"--listen", addr(i, 0), "--cluster-listen", addr(i, 1), "--raft-listen", addr(i, 2), "--http", addr(i, 3), "--join", addr((i+1)%3, 1), "--join", addr((i+2)%3, 1)}
	path := filepath.Join(dir, fmt.Sprintf("n%d.log", i+1))
	if nodes[i] == nil {
		os.Rename(path, path+".before")
	}
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	c := exec.Command(bin, args...)
	c.Stdout, c.Stderr = log, log
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if err := c.Start(); err != nil {
		return err
	}
	n := &node{Process: c.Process, gone: make(chan struct{})}
	nodes[i] = n
	say("n%d: pid %d, nats://%s, http://%s/debug/pprof/", i+1, n.Pid, addr(i, 0), addr(i, 3))
	go func() {
		err := c.Wait()
		close(n.gone)
		if !n.stopped.Load() {
			must(fmt.Errorf("n%d has ended (%v); see %s", i+1, err, path))
		}
	}()
	return nil
}

// start starts nodes, connects to them, and returns when the last was ready.
func start(which ...int) time.Duration {
	t := time.Now()
	for _, i := range which {
		must(launch(i))
	}
	for _, i := range which {
		for _, err := get(i, "/readyz"); err != nil; _, err = get(i, "/readyz") {
			if time.Since(t) > 10*time.Minute {
				must(fmt.Errorf("n%d is not ready: %w", i+1, err))
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	took := since(t)
	for _, i := range which {
		var err error
		nodes[i].nc, err = nats.Connect("nats://"+addr(i, 0), nats.MaxReconnects(-1), nats.DontRandomize(), nats.Timeout(30*time.Second))
		must(err)
	}
	return took
}

func stop(sig syscall.Signal, which ...int) {
	var some []*node
	for _, i := range which {
		if n := nodes[i]; n != nil {
			n.stopped.Store(true)
			n.nc.Close()
			n.Signal(sig)
			n.Signal(syscall.SIGCONT)
			some = append(some, n)
		}
	}
	deadline := time.Now().Add(30 * time.Second)
	for _, n := range some {
		select {
		case <-n.gone:
		case <-time.After(time.Until(deadline)):
			say("pid %d has not stopped within 30 s", n.Pid)
		}
	}
}

// request asks at a node, or at the next one if that is down.
func request(at int, subject, body string, timeout time.Duration) error {
	n := nodes[at%3]
	if n.stopped.Load() {
		n = nodes[(at+1+at/3%2)%3]
	}
	m, err := n.nc.Request(subject, []byte(body), timeout)
	if err == nil && m.Header.Get("Nats-Service-Error-Code") != "" {
		err = refusal(m.Header.Get("Nats-Service-Error"))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", subject, err)
	}
	return nil
}

type refusal string

func (r refusal) Error() string { return string(r) }

func get(i int, path string) (string, error) {
	res, err := (&http.Client{Timeout: 20 * time.Second}).Get("http://" + addr(i, 3) + path)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		err = errors.New(res.Status)
	}
	return string(b), err
}

// What stands for a number that is not known.
const (
	missing  = -1
	noAnswer = -2
)

// number returns what follows the name at the beginning of a line.
func number(text, name string) int {
	_, after, _ := strings.Cut(text, "\n"+name)
	v := float64(missing)
	fmt.Sscan(after, &v)
	return int(v)
}

func gauge(name string) (v [3]int) {
	for i := range v {
		v[i] = noAnswer
		if page, err := get(i, "/metrics"); err == nil {
			v[i] = number(page, name+" ")
		}
	}
	return v
}

func awake() [3]int { return gauge("quorate_stores_awake") }

// cpu returns the seconds that the three processes have used.
func cpu() (sum float64) {
	for _, n := range nodes {
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.Pid))
		if f := strings.Fields(string(b)); len(f) >= 15 {
			u, _ := strconv.ParseFloat(f[13], 64)
			s, _ := strconv.ParseFloat(f[14], 64)
			sum += (u + s) / 100
		}
	}
	return sum
}

// memory is in bytes.
type memory struct{ RSS, Anon float64 }

func memories() (m [3]memory) {
	for i, n := range nodes {
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.Pid))
		m[i] = memory{1024 * float64(number(string(b), "VmRSS:")), 1024 * float64(number(string(b), "RssAnon:"))}
	}
	return m
}

func mem() string { return memoryIn("%.0f", "MB", 1e6, [3]memory{}) }

func memoryIn(format, unit string, per float64, beyond [3]memory) string {
	var rss, anon [3]float64
	for i, m := range memories() {
		rss[i], anon[i] = (m.RSS-beyond[i].RSS)/per, (m.Anon-beyond[i].Anon)/per
	}
	return fmt.Sprintf("RSS "+format+" %s, anonymous "+format+" %s", rss, unit, anon, unit)
}

func since(t time.Time) time.Duration { return time.Since(t).Round(time.Millisecond) }
