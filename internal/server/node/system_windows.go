package node

import "errors"

// errSystem says why no node runs here: state files reserve address space, which Windows would take
// from the disk, and a directory cannot be synced.
var errSystem = errors.New("a node does not run on Windows: run it on Linux or macOS, or in a container; all other commands work here, with --server")
