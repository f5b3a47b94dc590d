//go:build !linux

package disk

import "os"

func PunchHole(*os.File, int64, int64) error { return ErrNoHoles }

func NextData(*os.File, int64) (begin, end int64, err error) { return -1, -1, ErrNoHoles }

// Allocated returns the length of the file. Its actual disk usage is not queried on this platform.
func Allocated(fi os.FileInfo) int64 { return fi.Size() }
