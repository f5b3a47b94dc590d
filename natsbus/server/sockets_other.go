//go:build !unix

package server

import (
	"errors"
	"net/netip"
)

func endStreams(func(local, remote netip.AddrPort) bool) error { return errors.ErrUnsupported }

func endConnection(netip.AddrPort) error { return errors.ErrUnsupported }
