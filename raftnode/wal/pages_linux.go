package wal

import (
	"syscall"

	bolt "go.etcd.io/bbolt"
)

// releasePages takes the file's pages out of the process's memory. They stay in the system's cache,
// and readers notice nothing.
func releasePages(tx *bolt.Tx) error { return advise(tx, syscall.MADV_DONTNEED) }

// readAhead makes the system read neighbouring pages too. readSingly restores bbolt's own setting.
func readAhead(tx *bolt.Tx) error  { return advise(tx, syscall.MADV_NORMAL) }
func readSingly(tx *bolt.Tx) error { return advise(tx, syscall.MADV_RANDOM) }

// advise calls madvise on the file's mapping. It takes a transaction because bbolt does not move the mapping
// while one is open.
func advise(tx *bolt.Tx, advice uintptr) error {
	if _, _, errno := syscall.Syscall(syscall.SYS_MADVISE, tx.DB().Info().Data,
		uintptr(tx.Size()), advice); errno != 0 {
		return errno
	}
	return nil
}
