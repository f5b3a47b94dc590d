//go:build !windows

package node

// errSystem is nil, since a node can run on this system.
var errSystem error
