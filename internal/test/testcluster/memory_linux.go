package testcluster

import (
	"fmt"
	"os"
	"strings"
)

// Memory returns the bytes that the process has resident, without mapped files: the system takes
// those back when it is short of memory.
func (n *Node) Memory() (bytes int, _ error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid(n.process)))
	if err == nil {
		_, resident, _ := strings.Cut(string(status), "RssAnon:")
		_, err = fmt.Sscan(resident, &bytes)
	}
	return bytes << 10, err
}
