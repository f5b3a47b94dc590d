package cluster

import (
	"bufio"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAdvertise: browsers and users' NATS servers are given the advertised address, not the one at which
// the node listens.
func TestAdvertise(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		ports := testcluster.FreePorts(t, 4)
		at := func(i int) string { return net.JoinHostPort("127.0.0.1", fmt.Sprint(ports[i])) }
		c := testcluster.New(t, 2)
		var want []string
		for i, n := range c.Nodes {
			n.Flags("--websocket-listen", at(i), "--websocket-advertise", n.Name+".shop.example",
				"--leaf-listen", at(i+2), "--leaf-advertise", n.Name+".leaf.example:4711")
			n.Start()
			want = append(want, fmt.Sprintf("ws://%s.shop.example:%d", n.Name, ports[i]))
		}
		c.WaitReady()
		nc, err := nats.Connect("ws://" + at(0))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		testcluster.Eventually(t, "browsers are told where to go", func() error {
			if told := slices.Sorted(slices.Values(nc.DiscoveredServers())); !slices.Equal(told, want) {
				return fmt.Errorf("they are told %v, want %v", told, want)
			}
			return nil
		})
		conn, err := net.Dial("tcp", at(2))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		info, err := bufio.NewReader(conn).ReadString('\n')
		if err != nil || !strings.Contains(info, `"n1.leaf.example:4711"`) || strings.Contains(info, `"`+at(2)+`"`) {
			t.Errorf("servers of users are told %s, %v", info, err)
		}
	})
}
