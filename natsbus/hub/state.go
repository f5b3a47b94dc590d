package hub

import (
	"context"
	"strings"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// hubLook is the interval between checks of the connections to the hub.
const hubLook = time.Second

// Lost returns why this node has no connection to the hub, and since when. It returns zero values if the
// node is connected or has no hub.
func (h *Hub) Lost() (why string, since time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lost, h.since
}

// setLost records why a connection to the hub is missing, or "" if none is.
func (h *Hub) setLost(lost string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if (lost == "") != (h.lost == "") {
		h.since = time.Now()
	}
	h.lost = lost
	if lost == "" {
		h.since = time.Time{}
	}
}

// hubHints maps substrings of the server's error messages to advice.
var hubHints = []struct{ words, hint string }{
	{"Authorization", "the hub does not take this node: see --leaf-creds"},
	{"same cluster name", "give the cluster another name than the hub has, with --cluster-name"},
	{"Maximum Payload", "--leaf-max-payload must not be more than max_payload of the hub's servers"},
	{"maximum payload", "max_payload of the hub's servers must not be more than 8 MB"},
	{"certificate", "--leaf-ca names the authority that signed the hub's certificate"},
	{"TLS Handshake Failure",
		"write tls:// in --leaf-remote where the hub requires TLS, and nats-leaf:// where it does not"},
	{"wrong port", "--leaf-remote is where the hub listens for leaf nodes, port 7422 as a rule, and not for clients"},
}

func hubHint(state string) string {
	for _, h := range hubHints {
		if strings.Contains(state, h.words) {
			return h.hint
		}
	}
	return "the node tries again every second"
}

// watch logs when a connection to the hub is established or lost, and why.
func (h *Hub) watch(ctx context.Context) {
	look := time.NewTicker(hubLook)
	defer look.Stop()
	logged := make([]string, len(h.leaves))
	for {
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
		for i, l := range h.leaves {
			state := "connected"
			z, err := h.server.NATS.Leafz(&natsd.LeafzOptions{Account: l.account})
			if err != nil || z.NumLeafs == 0 {
				state = h.server.HubTrouble()
			}
			if state == "" || state == logged[i] {
				continue
			}
			logged[i] = state
			if state == "connected" {
				h.log.Info("clients of the hub are served", "hub", z.Leafs[0].Name, "user", l.user)
				continue
			}
			h.log.Warn("there is no connection to the hub; its clients are not served by this node",
				"user", l.user, "error", state, "hint", hubHint(state))
		}
		lost := ""
		for _, state := range logged {
			if state != "" && state != "connected" {
				lost = state + "; " + hubHint(state)
			}
		}
		h.setLost(lost)
	}
}
