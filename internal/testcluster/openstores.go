package testcluster

import (
	"fmt"
	"os"
	"path/filepath"
)

// OpenStores returns the folders, as <id>-<incarnation>, of the state files that the node has open.
// The node notices nothing of it. A system without /proc shows none.
func (n *Node) OpenStores() (folders []string) {
	if !n.Running() {
		return nil
	}
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", n.cmd.Process.Pid)) // the pattern is sound
	for _, link := range links {
		if file, err := os.Readlink(link); err == nil && filepath.Base(file) == "store.db" {
			folders = append(folders, filepath.Base(filepath.Dir(file)))
		}
	}
	return folders
}
