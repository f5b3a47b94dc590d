//go:build !linux

package httpapi

import "net"

func limitBuffers(net.Listener, uint64) {}

func hasHungUp(net.Conn) bool { return false }

func hasInput(net.Conn) bool { return false }
