package server

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
)

// What is read through a connection that reads ahead is what was written, whether there is little of it or much, and the end comes behind it.
func TestReadAhead(t *testing.T) {
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		near, far := net.Pipe()
		a := &aheadConn{Conn: near}
		a.turn = sync.NewCond(&a.mu)
		var sent bytes.Buffer
		go func() { // ends when all is written
			defer far.Close()
			for range 200 {
				b := make([]byte, 1+rnd.IntN([]int{10, 100, 80_000}[rnd.IntN(3)]))
				for i := range b {
					b[i] = byte(rnd.Uint32())
				}
				sent.Write(b)
				if _, err := far.Write(b); err != nil {
					t.Error(err)
				}
			}
		}()
		var got []byte
		buf := make([]byte, 32<<10)
		for {
			n, err := a.Read(buf)
			got = append(got, buf[:n]...)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(got, sent.Bytes()) {
			t.Fatalf("seed %d: %d bytes read, %d written, or other ones", seed, len(got), sent.Len())
		}
		a.Close()
	}
}
