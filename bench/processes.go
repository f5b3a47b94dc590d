package main

import (
	"cmp"
	"context"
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
	"sync"
	"syscall"
	"time"
)

// processes are the nodes of a system, usually three. They end with the benchmark, which stops them itself.
// If the benchmark is killed, the kernel kills them.
type processes struct {
	dir   string
	size  int         // number of nodes; 0 means three
	cmds  []*exec.Cmd // nil for a node that is down
	ports [][]int     // the ports of each node
}

func (p *processes) nodes() *processes { return p }

// prepare creates empty directories and finds free ports.
func (p *processes) prepare(perNode int) error {
	var held []net.Listener
	defer func() {
		for _, l := range held {
			l.Close()
		}
	}()
	size := cmp.Or(p.size, 3)
	p.cmds, p.ports = make([]*exec.Cmd, size), make([][]int, size)
	for i := range p.cmds {
		for range perNode {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			held = append(held, l)
			p.ports[i] = append(p.ports[i], l.Addr().(*net.TCPAddr).Port)
		}
		if err := os.MkdirAll(p.data(i), 0o755); err != nil {
			return err
		}
	}
	return nil
}

func (p *processes) data(i int) string { return filepath.Join(p.dir, fmt.Sprintf("n%d", i+1)) }

func (p *processes) addr(node, port int) string {
	return fmt.Sprintf("127.0.0.1:%d", p.ports[node][port])
}

func (p *processes) run(i int, binary string, args ...string) error {
	log, err := os.OpenFile(p.data(i)+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(binary, args...)
	cmd.Stdout, cmd.Stderr = log, log
	// Each node gets its own process group, so that Ctrl-C reaches only the benchmark, which then stops the nodes.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	p.cmds[i] = cmd
	return nil
}

// kill sends SIGKILL to node i.
func (p *processes) kill(i int) {
	if cmd := p.cmds[i]; cmd != nil {
		cmd.Process.Kill()
		cmd.Wait()
		p.cmds[i] = nil
	}
}

func (p *processes) stop() {
	for i := range p.cmds {
		p.kill(i)
	}
	os.RemoveAll(p.dir)
}

// up lists the nodes that run.
func (p *processes) up() (nodes []int) {
	for i, cmd := range p.cmds {
		if cmd != nil {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

// cpu is the processor time that all nodes have used.
func (p *processes) cpu() (sum time.Duration) {
	for _, cpu := range p.cpuOfEach() {
		sum += cpu
	}
	return sum
}

// cpuOfEach is the processor time that each node has used. It is 0 for a node that is down.
func (p *processes) cpuOfEach() []time.Duration {
	each := make([]time.Duration, len(p.cmds))
	for _, i := range p.up() {
		each[i] = cpuOfFamily(strconv.Itoa(p.cmds[i].Process.Pid))
	}
	return each
}

// cpuOfFamily is the processor time of a process and of its children, living or ended.
func cpuOfFamily(pid string) (sum time.Duration) {
	raw, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return 0
	}
	for _, field := range strings.Fields(string(raw[strings.LastIndexByte(string(raw), ')')+1:]))[11:15] {
		ticks, _ := strconv.Atoi(field)
		sum += time.Duration(ticks) * 10 * time.Millisecond
	}
	children, _ := os.ReadFile("/proc/" + pid + "/task/" + pid + "/children")
	for child := range strings.FieldsSeq(string(children)) {
		sum += cpuOfFamily(child)
	}
	return sum
}

// ownCPU is the processor time that this process has used, which is the clients' time.
func ownCPU() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// cores returns how many cores all nodes use together, averaged over the given time.
func (p *processes) cores(ctx context.Context, while time.Duration) float64 {
	cpu, began := p.cpu(), time.Now()
	wait(ctx, while)
	return (p.cpu() - cpu).Seconds() / time.Since(began).Seconds()
}

// Kinds of memory, as Linux names them.
const (
	resident  = "VmRSS:"
	highest   = "VmHWM:"   // peak resident memory since the process began
	anonymous = "RssAnon:" // resident memory without file-backed pages
)

// memory is each node's memory of a kind, in MB.
func (p *processes) memory(kind string) (mb []float64) {
	for _, i := range p.up() {
		raw, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmds[i].Process.Pid))
		if _, after, ok := strings.Cut(string(raw), kind); ok {
			var kb float64
			fmt.Sscan(after, &kb)
			mb = append(mb, kb*1024/1e6)
		}
	}
	return mb
}

// disk returns the bytes that the counted files of all nodes take on disk. It sums allocated space,
// not apparent sizes.
func (p *processes) disk(counted func(path string) bool) (sum int64) {
	for i := range p.cmds {
		filepath.WalkDir(p.data(i), func(path string, d os.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() && counted(path) {
				if info, err := d.Info(); err == nil {
					sum += info.Sys().(*syscall.Stat_t).Blocks * 512
				}
			}
			return nil
		})
	}
	return sum
}

// settled waits until the files have not changed for a few seconds.
func (p *processes) settled(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	everything := func(string) bool { return true }
	last, same := int64(-1), 0
	for same < 8 && ctx.Err() == nil {
		wait(ctx, 500*time.Millisecond)
		if now := p.disk(everything); now == last {
			same++
		} else {
			last, same = now, 0
		}
	}
}

// healthy asks a node's HTTP port whether all is well.
func healthy(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := get(ctx, url)
	return err
}

// get returns the body of an HTTP response, which must have status 200.
func get(ctx context.Context, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return nil, errors.New(res.Status)
	}
	return io.ReadAll(res.Body)
}

// eventually calls ok until it returns nil, for at most two minutes. If again is given, it retries only while
// again reports that the error may be temporary.
func eventually(ctx context.Context, what string, ok func() error, again ...func(error) bool) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		err := ok()
		if err == nil {
			return nil
		}
		if len(again) > 0 && !again[0](err) {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("waited until %s: %w", what, err)
		}
	}
}

// all calls fn for 0 to n-1, with atOnce calls at a time, and returns the first error. It starts no more
// calls after an error.
func all(n, atOnce int, fn func(i int) error) error {
	var wg sync.WaitGroup
	var mu sync.Mutex
	var first error
	slots := make(chan struct{}, atOnce)
	for i := range n {
		slots <- struct{}{}
		mu.Lock()
		over := first != nil
		mu.Unlock()
		if over {
			break
		}
		wg.Add(1)
		go func() { // exits when fn returns
			defer func() { <-slots; wg.Done() }()
			if err := fn(i); err != nil {
				mu.Lock()
				if first == nil {
					first = err
				}
				mu.Unlock()
			}
		}()
	}
	wg.Wait()
	return first
}

func wait(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
