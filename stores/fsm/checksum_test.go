package fsm

import (
	"hash/crc32"
	"testing"
)

// Records on disk have the CRC32C of position and body.
func TestChecksumIsOfPositionAndBody(t *testing.T) {
	for _, position := range []uint64{0, 1, 256, 0x0123456789abcdef, 1<<64 - 1} {
		for _, body := range []string{"", "an event"} {
			want := crc32.Checksum(append(u64(position), body...), castagnoli)
			if got := checksum(position, []byte(body)); got != want {
				t.Errorf("%d, %q: got %08x, want %08x", position, body, got, want)
			}
		}
	}
}
