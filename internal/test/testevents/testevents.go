// Package testevents makes events that are as hard to compress as real ones, for tests and the benchmark.
package testevents

import (
	"bytes"
	"fmt"
	"math/rand/v2"
)

// Order returns JSON of the given size, which is at least 256 bytes, with random ids and prices.
func Order(random *rand.Rand, size int) []byte {
	names := []string{"Teapot, blue china", "Darjeeling, first flush", "Sencha", "Cup and saucer", "Strainer", "Tin"}
	b := fmt.Appendf(nil, `{"order":"%016x","customer":"%016x","lines":[`, random.Uint64(), random.Uint64())
	for len(b) < size-130 {
		b = fmt.Appendf(b, `{"id":"%016x","sku":"%011x","name":%q,"quantity":%d,"unit_price":%d.%02d},`,
			random.Uint64(), random.Uint64()>>20, names[random.IntN(len(names))], 1+random.IntN(9),
			random.IntN(500), random.IntN(100))
	}
	b = append(b[:len(b)-1], `],"signature":`...)
	return append(append(b, RandomText(random, size-len(b)-1)...), '}')
}

// RandomText returns a JSON string of the given size.
func RandomText(random *rand.Rand, size int) []byte {
	const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
	b := bytes.Repeat([]byte{'"'}, size)
	for i := 1; i < size-1; i++ {
		b[i] = letters[random.IntN(len(letters))]
	}
	return b
}
