package testcluster

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
)

// namespaces implements fabric for real processes: a network namespace for each host, on a bridge in a
// namespace of its own, where no firewall of this machine applies. The test is on the bridge too.
//
// All names contain the test's process id, so that the next test can recognize and remove what a killed test
// left behind.
type namespaces struct {
	hosts  []*Host
	t      testing.TB
	prefix string // prefix of all names
	subnet string // first three numbers of the addresses
}

// networks is locked while a network is being created, so that no two choose the same subnet.
var networks struct {
	sync.Mutex
	made int
}

// newNamespaces creates n hosts, or skips the test when that is not possible here.
func newNamespaces(t testing.TB, n int) *namespaces {
	t.Helper()
	NeedRoot(t, "network namespaces", "ip", "iptables", "nsenter")
	networks.Lock()
	defer networks.Unlock()
	networks.made++
	sweepNetworks()
	nw := &namespaces{t: t, prefix: fmt.Sprintf("q%d-%d", os.Getpid(), networks.made), subnet: freeSubnet(t)}
	t.Cleanup(nw.remove)
	sw := nw.prefix + "-sw"
	run := func(command string, args ...any) {
		t.Helper()
		if out, err := output(fmt.Sprintf(command, args...)); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	if out, err := output("ip netns add " + sw); err != nil { // for example, in a container without the privilege
		t.Skipf("NOT RUN: no network can be made here: %v: %s", err, out)
	}
	run("ip -n %s link add name bridge0 type bridge", sw)
	run("ip -n %s link set bridge0 up", sw)
	plug := func(i int) {
		run("ip -n %s link set %s master bridge0", sw, link(i))
		run("ip -n %s link set %s up", sw, link(i))
	}
	test := nw.prefix // the name of the test's own link
	run("ip link add %s type veth peer name %s netns %s", test, link(0), sw)
	run("ip addr add %s.254/24 dev %s", nw.subnet, test)
	run("ip link set %s up", test)
	plug(0)
	for i := 1; i <= n; i++ {
		h := &Host{IP: fmt.Sprintf("%s.%d", nw.subnet, i), ns: fmt.Sprintf("%s-n%d", nw.prefix, i)}
		nw.hosts = append(nw.hosts, h)
		run("ip netns add %s", h.ns)
		run("ip -n %s link add eth0 type veth peer name %s netns %s", h.ns, link(i), sw)
		run("ip -n %s addr add %s/24 dev eth0", h.ns, h.IP)
		run("ip -n %s link set lo up", h.ns)
		run("ip -n %s link set eth0 up", h.ns)
		plug(i)
	}
	return nw
}

// link returns the name of a port of the bridge. Linux allows at most 15 characters.
func link(i int) string { return fmt.Sprintf("q%dv%d", os.Getpid(), i) }

// NeedRoot skips the test with a message, unless it is run by root and the programs are installed.
func NeedRoot(t testing.TB, what string, programs ...string) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skipf("NOT RUN: %s need root", what)
	}
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("NOT RUN: %s need the program %s; make e2e installs it", what, p)
		}
	}
}

func output(command string) (string, error) {
	words := strings.Fields(command)
	out, err := exec.Command(words[0], words[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w", command, err)
	}
	return strings.TrimSpace(string(out)), err
}

// freeSubnet returns a subnet that this machine has no address in.
func freeSubnet(t testing.TB) string {
	t.Helper()
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	used := fmt.Sprint(addrs)
	for i := range 250 {
		s := fmt.Sprintf("10.213.%d", (os.Getpid()+networks.made+i)%250)
		if !strings.Contains(used, s+".") {
			return s
		}
	}
	t.Skip("NOT RUN: all subnets 10.213.x are in use")
	return ""
}

var ours = regexp.MustCompile(`(?m)^q(\d+)-\S+`)

// sweepNetworks removes the networks that killed tests left behind. A host's namespace lives as long as its
// processes, which ended with the test.
func sweepNetworks() {
	out, _ := output("ip netns list")
	for _, found := range ours.FindAllStringSubmatch(out, -1) {
		if _, err := os.Stat("/proc/" + found[1]); os.IsNotExist(err) {
			output("ip netns del " + found[0])
		}
	}
}

func (nw *namespaces) remove() {
	for _, h := range nw.hosts {
		output("ip netns del " + h.ns)
	}
	output("ip link del " + nw.prefix)
	output("ip netns del " + nw.prefix + "-sw")
}

func (nw *namespaces) rule(h *Host, format string, args ...any) {
	nw.t.Helper()
	if out, err := output(fmt.Sprintf("ip netns exec %s iptables -w ", h.ns) +
		fmt.Sprintf(format, args...)); err != nil {
		nw.t.Fatalf("%v: %s", err, out)
	}
}

func (nw *namespaces) cut(from, to *Host) { nw.rule(to, "-A INPUT -s %s -j DROP", from.IP) }

func (nw *namespaces) block(h *Host, port string) {
	nw.rule(h, "-A INPUT -p tcp --dport %s -j DROP", port)
	nw.rule(h, "-A INPUT -p tcp --sport %s -j DROP", port)
}

func (nw *namespaces) lose(part float64) {
	for _, h := range nw.hosts {
		for _, o := range h.Others() {
			nw.rule(h, "-A INPUT -s %s -m statistic --mode random --probability %.3f -j DROP", o.IP, part)
		}
	}
}

func (nw *namespaces) heal() {
	for _, h := range nw.hosts {
		nw.rule(h, "-F INPUT")
	}
}

func (nw *namespaces) dropped() (packets int) {
	nw.t.Helper()
	for _, h := range nw.hosts {
		out, err := output(fmt.Sprintf("ip netns exec %s iptables -w -nvxL INPUT", h.ns))
		if err != nil {
			nw.t.Fatalf("%v: %s", err, out)
		}
		for line := range strings.Lines(out) {
			var n int
			if fields := strings.Fields(line); len(fields) > 2 && fields[2] == "DROP" {
				fmt.Sscan(fields[0], &n)
				packets += n
			}
		}
	}
	return packets
}
