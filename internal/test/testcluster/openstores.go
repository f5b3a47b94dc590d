package testcluster

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/test/sim"
)

// OpenStores returns the folders, as <id>-<incarnation>, of the state files that the node has open. The call
// does not affect the node. On a system without /proc, it returns nothing for a real process.
func (n *Node) OpenStores() (folders []string) {
	if !n.Running() {
		return nil
	}
	for _, file := range openFiles(n.process) {
		if filepath.Base(file) == "store.db" {
			folders = append(folders, filepath.Base(filepath.Dir(file)))
		}
	}
	return folders
}

func openFiles(p process) (names []string) {
	if simulated, ok := p.(*sim.Process); ok {
		for _, f := range simulated.Files() {
			names = append(names, f.Name())
		}
		return names
	}
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid(p))) // the pattern is valid
	for _, link := range links {
		if name, err := os.Readlink(link); err == nil {
			names = append(names, name)
		}
	}
	return names
}
