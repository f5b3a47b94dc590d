package testcluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// CopyDisk replaces a directory with a copy of another.
func CopyDisk(t testing.TB, from, to string) {
	t.Helper()
	Eventually(t, "the disk is copied", func() error { // a running node renames files
		return errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from)))
	})
}

// Snapshot copies the disks of the nodes, as a snapshot of their machines would. The function that it returns puts
// the copies back, after an outage. Both restart the nodes.
func (c *Cluster) Snapshot(nodes ...*Node) (restore func(outage time.Duration)) {
	dir := c.T.TempDir()
	restart := func(outage time.Duration, between func(*Node)) {
		for _, n := range nodes {
			n.Kill()
		}
		for _, n := range nodes {
			between(n)
		}
		<-time.After(outage)
		for _, n := range nodes {
			n.Start()
		}
	}
	restart(0, func(n *Node) { CopyDisk(c.T, n.Data, filepath.Join(dir, n.Name)) })
	c.WaitReady()
	return func(outage time.Duration) {
		restart(outage, func(n *Node) { CopyDisk(c.T, filepath.Join(dir, n.Name), n.Data) })
	}
}
