//go:build !linux

package httpapi

import "net"

func limitUnsent(net.Listener) {}

func hasHungUp(net.Conn) bool { return false }

func hasInput(net.Conn) bool { return false }

func unread(net.Conn) int { return 0 }
