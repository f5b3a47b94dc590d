package transport_test

import (
	"context"
	"fmt"
	"log"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/transport"
)

// Two servers of a cluster talk to each other. All Raft groups of a server share its connections.
func Example() {
	addresses := map[string]string{} // where each server listens
	listen := func(id string) *transport.Transport {
		t, err := transport.Listen(transport.Config{
			Listen:    "127.0.0.1:0",
			ClusterID: func() string { return "example" },
			LocalID:   id,
			Resolve:   func(id string) (string, error) { return addresses[id], nil },
			Handler: func(_ context.Context, from string, _ byte, body []byte) ([]byte, error) {
				return fmt.Appendf(nil, "%s got %q from %s", id, body, from), nil
			},
		})
		if err != nil {
			log.Fatal(err)
		}
		addresses[id] = t.Addr().String()
		return t
	}
	a, b := listen("a"), listen("b")
	defer a.Close()
	defer b.Close()

	// Make a custom call, with a method number and a payload.
	answer, err := a.Call(context.Background(), "b", 1, []byte("hello"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(answer))

	// raft.NewRaft takes this as the transport of one group. Peers are addressed by their ids.
	var group raft.Transport
	if group, err = a.Group("orders"); err != nil {
		log.Fatal(err)
	}
	fmt.Println("the group's address:", group.LocalAddr())
	// Output:
	// b got "hello" from a
	// the group's address: a
}
