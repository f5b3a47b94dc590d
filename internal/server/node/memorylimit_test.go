package node

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestCgroupMemory(t *testing.T) {
	for name, row := range map[string]struct {
		groups string
		files  map[string]string
		want   int64
	}{
		"no control groups": {"", nil, math.MaxInt64},
		"no limit":          {"0::/\n", map[string]string{"memory.max": "max\n"}, math.MaxInt64},
		"a container":       {"0::/\n", map[string]string{"memory.max": "1000\n"}, 1000},
		"a slice's limit": {"0::/a.slice/q.service\n", map[string]string{
			"a.slice/memory.max": "500\n", "a.slice/q.service/memory.max": "900\n", "b.slice/memory.max": "1\n",
		}, 500},
		"only throttled":    {"0::/\n", map[string]string{"memory.max": "max\n", "memory.high": "800\n"}, 800},
		"a throttled slice": {"0::/a/q\n", map[string]string{"a/memory.high": "600\n", "a/q/memory.max": "900\n"}, 600},
		"killed first":      {"0::/\n", map[string]string{"memory.max": "700\n", "memory.high": "800\n"}, 700},
		"v1 in a container": {"5:cpu:/x\n4:memory:/docker/1\n0::/\n",
			map[string]string{"memory/memory.limit_in_bytes": "700\n", "x/memory.max": "1\n"}, 700},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(row.groups)}}
		for file, text := range row.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := cgroupMemory(root); got != row.want {
			t.Errorf("%s: %d, want %d", name, got, row.want)
		}
	}
}
