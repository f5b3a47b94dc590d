package e2e

import (
	"io"
	"os"
	"slices"

	"github.com/quorate/quorate/internal/base/disk"
)

// WithoutHoles reads the parts of a file that have blocks allocated. A small state file ends in a hole of 16 MiB.
func WithoutHoles(path string) (all []byte, _ error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for at := int64(0); ; {
		begin, end, err := disk.NextData(file, at)
		if err != nil {
			return os.ReadFile(path)
		}
		if begin < 0 {
			return all, nil
		}
		have := len(all)
		all = slices.Grow(all, int(end-begin))[:have+int(end-begin)]
		if _, err := file.ReadAt(all[have:], begin); err != nil && err != io.EOF {
			return nil, err
		}
		at = end
	}
}
