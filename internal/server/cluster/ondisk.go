package cluster

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// BlankOnDisk reports whether the data directory has yet to form or join a cluster.
func BlankOnDisk(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, clusterFile))
	return errors.Is(err, fs.ErrNotExist)
}
