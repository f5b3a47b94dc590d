package server

import (
	"errors"
	"fmt"
	"slices"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// OwnGroup followed by a node's name is the queue group in which that node gets a copy of each write of
// its own clients. No server sends anything for such a group over a route.
const OwnGroup = groupPrefix + "own."

const denyOwn = "> " + OwnGroup + ">"

// keepCopiesLocal keeps messages for OwnGroup off the routes. It is called between NewServer and Start. The
// server applies a rule with a queue group to routes as it does to leaf nodes, but NewServer accepts such a
// rule for leaf nodes only. If that changes, checkServer keeps the node from starting.
func keepCopiesLocal(opts *natsd.Options) {
	opts.Cluster.Permissions = &natsd.RoutePermissions{Export: &natsd.SubjectPermission{Deny: []string{denyOwn}}}
}

// Link is a connection to the server of another node: a route, in the words of NATS.
type Link struct {
	ID   uint64 // unique for each connection
	Node string
}

// ErrOldPeer means that a linked server lacks the rule of keepCopiesLocal, as those of 0.1.0 and
// 0.2.0 do. It sends this node copies of writes that a leader receives too.
var ErrOldPeer = errors.New("writes could be carried out twice")

// Links lists the connections to other nodes' servers. A link is listed before the server learns of any
// subscription through it, and is unlisted before the server begins to forget those subscriptions. The first
// link to an old peer (see ErrOldPeer) is reported to Config.OnOldPeer.
func (s *Server) Links() []Link {
	routes, _ := s.NATS.Routez(nil) // Routez never fails
	var links []Link
	for _, r := range routes.Routes {
		if r.NumSubs == 0 { // a closing route loses its subscriptions before the server stops listing it
			continue
		}
		links = append(links, Link{r.Rid, r.RemoteName})
		old := r.Export == nil || !slices.Contains(r.Export.Deny, denyOwn)
		if old && !s.metOldPeer.Swap(true) && s.cfg.OnOldPeer != nil {
			s.cfg.OnOldPeer(fmt.Errorf("node %s runs release 0.2.0 or earlier, or is another NATS server, so %w; "+
				"upgrade every node to 0.3.0 and then to 0.4.0 first, "+
				"or stop all older nodes before you start this one", r.RemoteName, ErrOldPeer))
		}
	}
	return links
}

// MetOldPeer reports whether Links has ever listed an old peer (see ErrOldPeer). If so, the node must not
// carry out the copies of writes that it receives.
func (s *Server) MetOldPeer() bool { return s.metOldPeer.Load() }

// Name returns the node's name.
func (s *Server) Name() string { return s.cfg.Name }
