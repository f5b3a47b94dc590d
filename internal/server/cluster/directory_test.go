package cluster

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode"
)

const patience = 20 * time.Second // limit for waits that normally end much sooner

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

// bus delivers hellos in memory, in order, to every node that is plugged in.
type bus struct {
	mu    sync.Mutex // guards plugs
	plugs map[*plug]bool
}

// plug implements Peers for one node. Hellos wait in a queue, so that a sender never waits for a listener.
type plug struct {
	bus   *bus
	queue chan []byte
	gone  chan struct{}
}

func (b *bus) plug() *plug {
	p := &plug{bus: b, queue: make(chan []byte, 1024), gone: make(chan struct{})}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.plugs == nil {
		b.plugs = map[*plug]bool{}
	}
	b.plugs[p] = true
	return p
}

func (p *plug) pull() {
	p.bus.mu.Lock()
	defer p.bus.mu.Unlock()
	if p.bus.plugs[p] {
		delete(p.bus.plugs, p)
		close(p.gone)
	}
}

func (p *plug) SendHello(hello []byte) error {
	p.bus.mu.Lock()
	defer p.bus.mu.Unlock()
	if !p.bus.plugs[p] {
		return errors.New("not connected")
	}
	for other := range p.bus.plugs {
		if other != p {
			select {
			case other.queue <- hello:
			default: // the queue is full: drop the hello, as a slow connection would
			}
		}
	}
	return nil
}

func (p *plug) OnHello(fn func([]byte)) error {
	go func() { // ends when the node is disconnected
		for {
			select {
			case raw := <-p.queue:
				fn(raw)
			case <-p.gone:
				return
			}
		}
	}()
	return nil
}

// station is a test node that consists of little more than a Directory.
type station struct {
	*Directory
	cfg     Config
	plug    *plug
	members chan string // receives "+name" when a member comes up and "-name" when it goes down
}

func newStation(t testing.TB, serverID string, expect int) *station {
	s := &station{members: make(chan string, 64)}
	s.cfg = Config{
		Dir: t.TempDir(), Name: raftnode.ServerName(serverID), ServerID: serverID,
		Raft: serverID + ":7000", Expect: expect,
		OnMember: func(c Change) {
			if c.Up {
				s.members <- "+" + c.Name
			} else {
				s.members <- "-" + c.Name
			}
		},
	}
	return s
}

func (s *station) start(t testing.TB, b *bus) {
	t.Helper()
	var err error
	if s.Directory, err = Load(s.cfg); err != nil {
		t.Fatal(err)
	}
	s.plug = b.plug()
	if err := s.Directory.Start(s.plug); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.stop)
}

func (s *station) stop() {
	if s.plug != nil {
		s.Directory.Close()
		s.plug.pull()
		s.plug = nil
	}
}

func (s *station) waitFormed(t testing.TB) {
	t.Helper()
	if err := s.WaitFormed(testContext(t)); err != nil {
		t.Fatal(err)
	}
}

func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(patience); !ok(); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

var threeIDs = []string{"a~1", "b~1", "c~1"}

func formThree(t *testing.T) (*bus, []*station) {
	t.Helper()
	var b bus
	var stations []*station
	for _, id := range threeIDs {
		s := newStation(t, id, 3)
		stations = append(stations, s)
		s.start(t, &b)
	}
	for _, s := range stations {
		s.waitFormed(t)
	}
	return &b, stations
}

func TestThreeDirectoriesFormAndKeepTheirCluster(t *testing.T) {
	b, stations := formThree(t)
	id := stations[0].ClusterID()
	if want := planOf(threeIDs).Cluster; id != want {
		t.Fatalf("cluster %s, want %s", id, want)
	}
	for range 2 {
		for _, s := range stations {
			if s.ClusterID() != id || !slices.Equal(s.Members(), threeIDs) || s.Reason() != "" {
				t.Fatalf("%s: cluster %s of %v, waits for %q", s.cfg.Name, s.ClusterID(), s.Members(), s.Reason())
			}
		}
		for _, s := range stations {
			s.stop()
		}
		for i, s := range stations {
			s.start(t, b)
			if !s.IsFormed() {
				t.Fatalf("node %d has forgotten its cluster", i)
			}
		}
	}
}

func TestANodeThatComesBackAloneKnowsItsCluster(t *testing.T) {
	_, stations := formThree(t)
	for _, s := range stations {
		s.stop()
	}
	d, err := Load(stations[1].cfg)
	if err != nil {
		t.Fatal(err)
	}
	if d.ClusterID() != planOf(threeIDs).Cluster || !slices.Equal(d.Members(), threeIDs) {
		t.Fatalf("got %s of %v", d.ClusterID(), d.Members())
	}
}

func TestAWipedDiskDoesNotJoin(t *testing.T) {
	b, stations := formThree(t)
	stations[2].stop()
	wiped := newStation(t, "c~2", 3)
	wiped.start(t, b)
	eventually(t, "the wiped disk says why it waits", func() bool {
		return strings.Contains(wiped.Reason(), "let it in: quorate cluster replace c")
	})
	eventually(t, "the others list it apart", func() bool {
		_, unlisted := stations[0].Nodes()
		return len(unlisted) == 1 && unlisted[0].ServerID == "c~2"
	})
	if wiped.IsFormed() || wiped.ClusterID() != "" {
		t.Error("the wiped disk belongs to a cluster")
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := wiped.WaitFormed(ctx); err == nil || !strings.Contains(err.Error(), "is formed already") ||
		!errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the reason", err)
	}
	if _, err := os.Stat(filepath.Join(wiped.cfg.Dir, clusterFile)); err == nil {
		t.Error("the wiped disk has written a cluster.json")
	}
	if !slices.Equal(stations[0].Members(), threeIDs) {
		t.Errorf("members are %v now", stations[0].Members())
	}
}

func TestMembersComeAndGo(t *testing.T) {
	b, stations := formThree(t)
	a, c := stations[0], stations[2]
	up := func(want bool) func() bool {
		return func() bool {
			members, _ := a.Nodes()
			return len(members) == 3 && members[2].Name == "c" && members[2].Up == want
		}
	}
	eventually(t, "c is up", up(true))
	if addr, err := a.Resolve("c~1"); err != nil || addr != "c~1:7000" {
		t.Errorf("got %q, %v", addr, err)
	}
	if _, err := a.Resolve("d~1"); err == nil {
		t.Error("a node nobody heard of has an address")
	}
	if addr, err := a.Resolve("a~1"); err != nil || addr != "a~1:7000" {
		t.Errorf("itself: got %q, %v", addr, err)
	}
	c.stop() // announces the shutdown to the other nodes
	eventually(t, "c is down", up(false))
	c.cfg.Raft = "elsewhere:1"
	c.start(t, b)
	eventually(t, "c is up again, elsewhere", func() bool {
		addr, err := a.Resolve("c~1")
		return up(true)() && err == nil && addr == "elsewhere:1"
	})
	for _, want := range []string{"-c", "+c"} {
		for got := ""; got != want; {
			select {
			case got = <-a.members: // other nodes may have been reported as joining after formation
			case <-testContext(t).Done():
				t.Fatalf("a was not told %s", want)
			}
		}
	}
}

// formedAt returns the station and the directory of a node in a formed cluster. The directory uses
// *now as its clock.
func formedAt(t *testing.T, now *time.Time) (*station, *Directory) {
	t.Helper()
	s := newStation(t, "a~1", 3)
	s.cfg.Now = func() time.Time { return *now }
	d, err := Load(s.cfg)
	if err != nil {
		t.Fatal(err)
	}
	d.disk = clusterState{Format: 1, State: Formed, Plan: planOf(threeIDs)}
	return s, d
}

// Raft is notified when a server becomes reachable or changes its address, not for every hello.
func TestWhoCanBeReached(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	_, d := formedAt(t, &now)
	var heard int
	d.cfg.OnHeard = func(id string) {
		if addr, err := d.Resolve(id); err != nil || id != "b~1" {
			t.Errorf("told of %s at %q, %v", id, addr, err)
		}
		heard++
	}
	moved := hello("b~1")
	moved.Raft = "elsewhere:1"
	for i, step := range []struct {
		hello Hello
		later time.Duration
		want  int
	}{{hello("b~1"), 0, 1}, {hello("b~1"), 0, 1}, {moved, 0, 2}, {moved, downAfter + 1, 3}} {
		now = now.Add(step.later)
		d.age()
		d.hear(step.hello)
		if heard != step.want {
			t.Errorf("after hello %d it was told %d times, want %d", i, heard, step.want)
		}
	}
}

func TestSilenceIsDown(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	s, d := formedAt(t, &now)
	if !d.hear(hello("b~1")) {
		t.Error("the first hello is no news")
	}
	if d.hear(hello("b~1")) {
		t.Error("the same hello is news")
	}
	now = now.Add(downAfter)
	d.age()
	if got := len(s.members); got != 1 {
		t.Fatalf("%d changes, want only that b came", got)
	}
	now = now.Add(1)
	d.age()
	d.age()
	d.hear(hello("x~1")) // not a member, so nothing is reported
	if first, second := <-s.members, <-s.members; first != "+b" || second != "-b" || len(s.members) != 0 {
		t.Fatalf("got %s, %s and %d more", first, second, len(s.members))
	}
}

func TestClusterFilesThatAreRefused(t *testing.T) {
	p := planOf(threeIDs)
	valid := `{"format":1,"state":"formed","plan":{"cluster":"` + p.Cluster + `","members":["a~1","b~1","c~1"]}}`
	others := planOf([]string{"b~1", "c~1", "d~1"})
	rows := []struct{ name, text, want string }{
		{"valid", valid, ""},
		{"empty", "", "is damaged"},
		{"cut off", valid[:40], "is damaged"},
		{"zeros", strings.Repeat("\x00", 64), "is damaged"},
		{"text behind", valid + valid, "is damaged"},
		{"of a newer program", strings.Replace(valid, `"format":1`, `"format":2`, 1), "format 2"},
		{"unknown state", strings.Replace(valid, "formed", "married", 1), `state "married"`},
		{"blank is no state of a file", strings.Replace(valid, "formed", "blank", 1), `state "blank"`},
		{"another node's",
			strings.NewReplacer(p.Cluster, others.Cluster, `"a~1","b~1","c~1"`, `"b~1","c~1","d~1"`).Replace(valid),
			"another node's"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			s := newStation(t, "a~1", 3)
			if err := os.WriteFile(filepath.Join(s.cfg.Dir, clusterFile), []byte(r.text), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := Load(s.cfg)
			if (err == nil) != (r.want == "") || err != nil && !strings.Contains(err.Error(), r.want) {
				t.Fatalf("got %v, want %q", err, r.want)
			}
		})
	}
}

// The cluster's id is a digest of its members, and Load must compare the two. Otherwise one flipped bit in
// either would put the node in a cluster of its own, or make it count a member that does not exist.
func TestAClusterFileWhoseIDIsNotItsMembersIsDamaged(t *testing.T) {
	s := newStation(t, "a~1", 3)
	text := `{"format":1,"state":"formed","plan":{"cluster":"0000000000000000","members":["a~1","b~1","c~1"]}}`
	if err := os.WriteFile(filepath.Join(s.cfg.Dir, clusterFile), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if d, err := Load(s.cfg); err == nil {
		t.Fatalf("got cluster %s of %v, want it refused", d.ClusterID(), d.Members())
	}
}

func TestHellosAreSlowerWhenAllMembersAreHeard(t *testing.T) {
	members := []string{"n1:a", "n2:b", "n3:c"}
	d := &Directory{
		cfg:    Config{ServerID: "n1:a", Now: time.Now, Logger: slog.New(slog.DiscardHandler)},
		seen:   make(map[string]seen),
		formed: make(chan struct{}),
	}
	if got := d.pace(); got != helloForming {
		t.Errorf("while the cluster forms: %v", got)
	}
	d.disk.Plan.Members = members
	close(d.formed)
	hello := func(id string) Hello { return Hello{ServerID: id, State: Formed} }
	if !d.hear(hello("n2:b")) {
		t.Error("the first hello of a node needs no answer")
	}
	if got := d.pace(); got != helloMissing {
		t.Errorf("while n3 is not heard: %v", got)
	}
	d.hear(hello("n3:c"))
	if got := d.pace(); got != helloFormed {
		t.Errorf("when all are heard: %v", got)
	}
	if d.hear(hello("n3:c")) {
		t.Error("a hello that says nothing new is to be answered")
	}
	d.setUp("n3:c", false, false)
	if got := d.pace(); got != helloMissing {
		t.Errorf("while n3 is down: %v", got)
	}
	if !d.hear(hello("n3:c")) {
		t.Error("a node that is back waits for our hello")
	}
}

// deaf is a Peers from which no hellos can be received.
type deaf struct{}

func (deaf) SendHello([]byte) error     { return nil }
func (deaf) OnHello(func([]byte)) error { return errors.New("the connection is closed") }

// A directory that failed to start can still be closed.
func TestCloseBehindAFailedStart(t *testing.T) {
	d, err := Load(newStation(t, "a~1", 3).cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Start(deaf{}); err == nil {
		t.Fatal("it has started")
	}
	closed := make(chan struct{})
	go func() { // ends when Close returns
		d.Close()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(patience / 4):
		t.Error("Close waits for what never ran")
	}
}
