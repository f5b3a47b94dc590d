package node_test

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestWithoutUsersNobodyIsAskedWhoHeIs speaks the protocol by hand, as with telnet. A cluster without users
// does not ask for a login, and accepts a client that does not introduce itself.
func TestWithoutUsersNobodyIsAskedWhoHeIs(t *testing.T) {
	c := start(t, 1)
	conn, err := net.Dial("tcp", strings.TrimPrefix(c.nodes[0].ClientURL(), "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testcluster.Patience))
	lines := bufio.NewScanner(conn)
	if !lines.Scan() || strings.Contains(lines.Text(), "auth_required") {
		t.Errorf("the server says %s", lines.Text())
	}
	fmt.Fprintf(conn, "SUB _INBOX.a 1\r\nPUB es.cluster.read.info _INBOX.a 0\r\n\r\n")
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "-ERR") {
			t.Fatal(lines.Text())
		}
		if strings.Contains(lines.Text(), "cluster_info_response") {
			return
		}
	}
	t.Errorf("no answer: %v", lines.Err())
}
