package cluster

import (
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// stallingRelay passes connections on to an address. After stall, they stay open and carry nothing.
func stallingRelay(t *testing.T, to string) (address string, stall func()) {
	address = fmt.Sprint("127.0.0.1:", testcluster.FreePorts(t, 1)[0])
	l, err := net.Listen("tcp", address)
	e2e.Succeeds(t)(l, err)
	t.Cleanup(func() { l.Close() })
	var stalled atomic.Bool
	pump := func(from, to net.Conn) { // ends when either node closes its side
		defer to.Close()
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			} else if !stalled.Load() {
				to.Write(buffer[:n])
			}
		}
	}
	go func() { // ends with the listener
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			if out, err := net.Dial("tcp", to); err != nil {
				in.Close()
			} else {
				go pump(in, out)
				go pump(out, in)
			}
		}
	}()
	return address, func() { stalled.Store(true) }
}

// TestADeletedStoreTakesNoWriteOfItsSuccessor: its only node gets requests, but no change of the configuration.
func TestADeletedStoreTakesNoWriteOfItsSuccessor(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.New(t, 3)
		relay, stall := stallingRelay(t, c.Nodes[0].Raft)
		c.Nodes[0].Flags("--raft-advertise", relay)
		c.StartAll()
		cl, must := client.New(c.Nodes[1].Connect()), e2e.Succeeds(t)
		create := func(node string) {
			must(cl.CreateStore(e2e.Patiently(t), "s",
				api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: api.NodeNames(node)}}))
		}
		must(cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n2"))
		create("n1")
		e2e.AppendAs(t, cl, "s", "old")
		stall()
		if e2e.Call(cl.Conn(), "es.config.write.delete.s", "{}", new(api.ConfigPutResponse)) == nil {
			t.Fatal("n1 has carried out the deletion")
		}
		atOld := c.Nodes[0].Connect()
		testcluster.Eventually(t, "n1 refuses reads", func() error {
			var res api.ReadResponse
			if err := e2e.Call(atOld, "es.s.read.all", "{}", &res); err == nil && res.Incarnation == 1 {
				return errors.New("it returns the deleted store's events")
			}
			return nil
		})
		create("n2")

		acknowledged := 0
		for _, node := range c.Nodes {
			nc := node.Connect()
			for range 10 {
				var res api.AppendResponse
				err := e2e.Call(nc, "es.s.write.append.new", `{"events":[{"type":"A"}]}`, &res)
				if err == nil {
					acknowledged++
				} else if node.Name != "n1" {
					t.Errorf("an append at %s: %v", node.Name, err)
				}
			}
		}
		info, err := cl.Store("s").Info(e2e.Patiently(t))
		if must(info, err); int(info.LastPosition) < acknowledged {
			t.Errorf("the store has %d of %d acknowledged events", info.LastPosition, acknowledged)
		}
	})
}
