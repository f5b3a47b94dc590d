//go:build !windows

package node

// errSystem says why no node runs on this system; nil where one does.
var errSystem error
