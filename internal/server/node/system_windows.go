package node

import "errors"

// errSystem explains that a node cannot run on Windows: state files reserve address space, which Windows
// would allocate on disk, and a directory cannot be synced.
var errSystem = errors.New("a node does not run on Windows: run it on Linux or macOS, or in a container; " +
	"all other commands work here, with --server")
