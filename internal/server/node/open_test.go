package node

import (
	"bytes"
	"crypto/tls"
	"log/slog"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/base/nodetls"
)

// TestOpenToOthers checks that a node warns at its start if anyone who reaches it may do everything and that
// may be unintended. The node still starts.
func TestOpenToOthers(t *testing.T) {
	for _, row := range []struct {
		listen             string
		insecure, required bool
		want               bool
	}{
		{"127.0.0.1:4222", false, false, false},
		{"127.0.0.2:4222", false, false, false},
		{"localhost:4222", false, false, false},
		{"[::1]:4222", false, false, false},
		{":4222", false, false, true},
		{"0.0.0.0:4222", false, false, true},
		{"10.0.0.1:4222", false, false, true},
		{"node-1:4222", false, false, true},
		{"10.0.0.1:4222", true, false, false},
		{"10.0.0.1:4222", false, true, false},
	} {
		var log bytes.Buffer
		n := &Node{cfg: Config{
			Listen:        row.listen,
			ClusterListen: "127.0.0.1:6222",
			RaftListen:    "127.0.0.1:7222",
			Insecure:      row.insecure,
			Logger:        slog.New(slog.NewTextHandler(&log, nil)),
		}}
		n.required.Store(row.required)
		n.warnOpen()
		if got := strings.Contains(log.String(), "level=WARN"); got != row.want {
			t.Errorf("%+v: the log says %q", row, log.String())
		}
	}
}

// TestOpenToOtherNodes checks that a node warns at its start if the ports between nodes are unprotected.
func TestOpenToOtherNodes(t *testing.T) {
	secure := &nodetls.Link{TLS: new(tls.Config)}
	for _, row := range []struct {
		routes, raft string
		nodes, links *nodetls.Link
		insecure     bool
		want         bool
	}{
		{"127.0.0.1:6222", "127.0.0.1:7222", nil, nil, false, false},
		{"10.0.0.1:6222", "127.0.0.1:7222", nil, nil, false, true},
		{"127.0.0.1:6222", "10.0.0.1:7222", nil, nil, false, true},
		{"10.0.0.1:6222", "10.0.0.1:7222", nil, secure, false, true},
		{"10.0.0.1:6222", "10.0.0.1:7222", secure, secure, false, false},
		{"10.0.0.1:6222", "10.0.0.1:7222", nil, nil, true, false},
	} {
		var log bytes.Buffer
		n := &Node{cfg: Config{
			Listen: "127.0.0.1:4222", ClusterListen: row.routes, RaftListen: row.raft, Nodes: row.nodes,
			RaftNodes: row.links, Insecure: row.insecure,
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		}}
		n.warnOpen()
		if got := strings.Contains(log.String(), "--cluster-secret"); got != row.want {
			t.Errorf("%+v: the log says %q", row, log.String())
		}
	}
}
