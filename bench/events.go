package main

import (
	"math/rand/v2"
	"sync"

	"github.com/quorate/quorate/internal/test/testevents"
)

// data says what the events of a row contain.
type data struct {
	size   int
	random bool // random text, which cannot be compressed, instead of orders as JSON
}

func (d data) String() string {
	if d.random {
		return bytesOf(d.size) + " of random text"
	}
	return bytesOf(d.size)
}

// payloads are the events that clients append in turn. They are made ahead, so that the clients' processor time is
// their libraries' alone.
type payloads [][]byte

func (p payloads) at(n int) []byte { return p[n%len(p)] }

// distinct is how many payloads differ. It is a prime, so that each client meets all of them.
const distinct = 2003

var madePayloads = struct {
	sync.Mutex
	of map[data]payloads
}{of: map[data]payloads{}}

func (d data) payloads() payloads {
	madePayloads.Lock()
	defer madePayloads.Unlock()
	if madePayloads.of[d] == nil {
		event, random := testevents.Order, rand.New(rand.NewPCG(1, uint64(d.size)))
		if d.random {
			event = testevents.RandomText
		}
		for range distinct {
			madePayloads.of[d] = append(madePayloads.of[d], event(random, d.size))
		}
	}
	return madePayloads.of[d]
}

// payloadOf returns an order of the given size.
func payloadOf(size int) []byte { return data{size: size}.payloads()[0] }
