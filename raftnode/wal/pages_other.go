//go:build !linux

package wal

import bolt "go.etcd.io/bbolt"

func releasePages(*bolt.Tx) error { return nil }
func readAhead(*bolt.Tx) error    { return nil }
func readSingly(*bolt.Tx) error   { return nil }
