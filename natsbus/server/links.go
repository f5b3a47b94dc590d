package server

import (
	"slices"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// OwnGroup and a node's name is the queue group in which that node gets a copy of each write of its
// own clients. No server sends anything for such a group over a route.
const OwnGroup = groupPrefix + "own."

const denyOwn = "> " + OwnGroup + ">"

// keepCopiesLocal is called between NewServer and Start. The server applies a rule with a queue group
// to routes as it does to leaf nodes, but NewServer accepts one for leaf nodes only.
// If that changes, checkServer keeps the node from starting.
func keepCopiesLocal(opts *natsd.Options) {
	opts.Cluster.Permissions = &natsd.RoutePermissions{Export: &natsd.SubjectPermission{Deny: []string{denyOwn}}}
}

// Link is a connection to the server of another node: a route, in the words of NATS.
type Link struct {
	ID   uint64 // another one for each connection
	Node string
	// Earlier: the node is of a build that sends copies of writes over routes. Compat 0.2.0.
	Earlier bool
}

// Links lists the links. One is listed before the server knows any subscription by it, and no longer
// when the server begins to forget them.
func (s *Server) Links() []Link {
	routes, _ := s.NATS.Routez(nil) // it has no error
	var links []Link
	for _, r := range routes.Routes {
		if r.NumSubs > 0 { // a route that closes is emptied first, and leaves the list last
			links = append(links, Link{r.Rid, r.RemoteName, r.Export == nil || !slices.Contains(r.Export.Deny, denyOwn)})
		}
	}
	return links
}

// Name returns the node's name.
func (s *Server) Name() string { return s.cfg.Name }
