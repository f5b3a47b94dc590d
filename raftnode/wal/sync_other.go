//go:build !linux

package wal

import "os"

// syncData makes the file's data durable. On macOS, fsync leaves data in the disk's cache, where a power cut
// loses it. Go's Sync uses F_FULLFSYNC there, which flushes that cache.
func syncData(f *os.File) error { return f.Sync() }
