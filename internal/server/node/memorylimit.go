package node

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
)

// limitMemory has the collector keep the process within three quarters of what its container or service may
// use, unless the environment sets GOMEMLIMIT. Otherwise garbage, which may be as large as the live heap,
// could get a node killed although its budgets fit.
func limitMemory() {
	if most := cgroupMemory(os.DirFS("/")); most < math.MaxInt64 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(most / 4 * 3)
	}
}

// cgroupMemory returns the lowest memory limit of the process's control group and those above it,
// or math.MaxInt64. memory.high counts as a limit: above it, the kernel slows the process to a crawl.
func cgroupMemory(root fs.FS) int64 {
	most := int64(math.MaxInt64)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has it
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		mount, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		if slices.Contains(strings.Split(controllers, ","), "memory") { // cgroup v1
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		} else if controllers != "" {
			continue
		}
		for dir := path.Join(mount, group); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			for _, file := range files {
				text, _ := fs.ReadFile(root, path.Join(dir, file))
				limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
				if err == nil && limit > 0 {
					most = min(most, limit)
				}
			}
		}
	}
	return most
}
