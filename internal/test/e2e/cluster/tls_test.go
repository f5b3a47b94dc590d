package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestRaftTLS: three processes with certificates from one authority form a normal cluster, which survives the
// death of its leader. Any peer without such a certificate is refused: an unknown client, and even a process
// with a member's disk, address and name. That process trusts the right authority, so the refusal comes from
// the other nodes.
func TestRaftTLS(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		ours, theirs := e2e.NewAuthority(t, "ours"), e2e.NewAuthority(t, "theirs")
		flags := func(a *e2e.Authority, name string) []string {
			cert, key := a.Issue(t, name)
			return []string{"--raft-tls-cert", cert, "--raft-tls-key", key, "--raft-tls-ca", ours.File}
		}
		c := testcluster.New(t, 3)
		for _, n := range c.Nodes {
			// The debug level logs why a connection is refused.
			n.Flags(append(flags(ours, n.Name), "--log-level", "debug")...)
			n.Start()
		}
		c.WaitReady()
		cl := c.Client()
		c.CreateStore(cl, "orders")
		load := testcluster.StartLoad(e2e.Clients(c, 2), "orders", 4)
		load.WaitAcks(t, 50)
		killed := c.Node(c.Leader(cl, "orders").Leader)
		killed.Kill()
		load.WaitAcks(t, 50)

		var member *testcluster.Node
		for _, n := range c.Nodes {
			if n != killed {
				member = n
			}
		}
		for name, flags := range map[string][]string{
			"of another authority": flags(theirs, "stranger"), "that is none": nil,
		} {
			if err := dialRaft(t, member.Raft, ours.File, flags); err == nil {
				t.Errorf("a stranger with a certificate %s is let in", name)
			} else {
				t.Logf("a stranger with a certificate %s: %v", name, err)
			}
		}
		if err := dialRaft(t, member.Raft, ours.File, flags(ours, "another")); err != nil {
			t.Fatalf("a certificate of ours is refused, so the strangers' refusals say nothing: %v", err)
		}

		had, refused := held(t, member), refusals(member)
		killed.Flags(flags(theirs, "impostor")...)
		killed.Start()
		testcluster.Eventually(t, member.Name+" refuses the impostor", func() error {
			if refusals(member) == refused {
				return errors.New("its log does not say so")
			}
			return nil
		})
		load.WaitAcks(t, 20) // the other nodes continue
		if h, err := killed.Health(); err == nil && h.Ready {
			t.Error("a process with a certificate of another authority is ready")
		}
		if got := held(t, killed); got > had {
			t.Errorf("a process with a certificate of another authority was sent events: "+
				"it has %v, and the others had %v before it started", got, had)
		}
		killed.Kill()

		killed.Flags(flags(ours, killed.Name)...)
		killed.Start()
		c.WaitReady()
		load.WaitAcks(t, 50)
		load.Stop(t)
		c.WaitSame("orders")
		for _, n := range c.Nodes {
			load.Check(t, client.New(n.Connect()), api.Local)
		}
	})
}

// refusals counts the connections that the node has refused because its authority had not signed the certificate.
func refusals(n *testcluster.Node) int {
	return strings.Count(n.Log(), "signed by unknown authority")
}

// held returns how many events the node's own replica of the store orders has.
func held(t *testing.T, n *testcluster.Node) (events float64) {
	t.Helper()
	testcluster.Eventually(t, n.Name+" says how many events it has", func() error {
		res, err := http.Get("http://" + n.HTTP + "/metrics")
		if err != nil {
			return err
		}
		defer res.Body.Close()
		raw, err := io.ReadAll(res.Body)
		if err != nil {
			return err
		}
		_, rest, found := strings.Cut(string(raw), "\nquorate_store_last_position{store=\"orders\"} ")
		if !found {
			return errors.New("the store is not open")
		}
		_, err = fmt.Sscan(rest, &events)
		return err
	})
	return events
}

// dialRaft connects to a Raft listener with the certificate that the flags name, or none, and returns the
// reason why it was refused. A listener that accepts the connection waits for the client to send first.
func dialRaft(t *testing.T, addr, ca string, flags []string) error {
	t.Helper()
	raw, err := os.ReadFile(ca)
	if err != nil {
		t.Fatal(err)
	}
	cfg := &tls.Config{RootCAs: x509.NewCertPool()}
	cfg.RootCAs.AppendCertsFromPEM(raw)
	if flags != nil {
		pair, err := tls.LoadX509KeyPair(flags[1], flags[3])
		if err != nil {
			t.Fatal(err)
		}
		// Present this certificate, whichever authorities the listener asks for.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	conn, err := (&tls.Dialer{Config: cfg}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	// These bytes are not a valid start of the protocol, so the listener answers a client whose certificate
	// it has accepted.
	if _, err := conn.Write(append([]byte("QRAF"), 0, 0)); err != nil {
		return err
	}
	answer := make([]byte, 1)
	if _, err := io.ReadFull(conn, answer); err != nil {
		return err
	}
	if answer[0] != 1 {
		return fmt.Errorf("answer %d to a handshake of version 0, wanted a refusal", answer[0])
	}
	return nil
}
