package testcluster

import (
	"net/netip"
	"slices"
	"testing"
)

func TestRouteCounter(t *testing.T) {
	const sent = "RS+ $G a\r\nRMSG $G a 6\r\nPING\r\n\r\nHMSG $G a reply 12 14\r\nNATS/1.0\r\n\r\nhi\r\nPING\r\n"
	route, other := netip.MustParseAddrPort("127.0.0.1:1"), netip.MustParseAddrPort("127.0.0.1:2")
	for size := 1; size <= len(sent); size++ {
		r := &RouteCounter{ports: map[netip.AddrPort]bool{route: true}, unparsed: map[[2]netip.AddrPort][]byte{}}
		for packet := range slices.Chunk([]byte("RMSG $SYS $SYS.SERVER.A.STATSZ 2\r\n{}\r\n"+sent), size) {
			r.see(route, other, packet)
			r.see(other, route, packet)
			r.see(other, other, packet)
		}
		if messages, bytes := r.Sent(); messages != 8 || bytes != 2*len(sent) {
			t.Errorf("in packets of %d bytes: %d messages and %d bytes, want 8 and %d",
				size, messages, bytes, 2*len(sent))
		}
	}
}
