package transport

import (
	"sync"
	"sync/atomic"
)

// inbox is a queue between the goroutines that read connections and one consumer. Offering never blocks; an
// item for which there is no room is refused. Worker goroutines run only while items are waiting.
type inbox[T any] struct {
	handle   func(T)
	workers  int           // concurrency; with 1, items are handled in the order of put
	maxItems int           // limit of the items that wait or are being handled
	maxBytes int           // limit of their total size; a single item may be larger
	all      *atomic.Int64 // bytes in every inbox of the transport
	wg       *sync.WaitGroup

	mu      sync.Mutex // guards what follows
	queue   fifo[boxed[T]]
	items   int
	bytes   int
	running int
	closed  bool
}

type boxed[T any] struct {
	item T
	size int
}

// maxInbound bounds what all inboxes of a transport hold together, in bytes.
const maxInbound = 512 << 20

// ticket is space reserved in an inbox for a message that is still being received.
type ticket struct {
	size int
	free func(size int)
}

func (t *ticket) release() {
	if t != nil {
		t.free(t.size)
	}
}

// reserve takes room for an item; put or free must follow. It returns ErrOverloaded if there is no room, and
// ErrClosed if the inbox is closed.
func (b *inbox[T]) reserve(size int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return ErrClosed
	}
	if b.items >= b.maxItems || b.items > 0 && b.bytes+size > b.maxBytes {
		return ErrOverloaded
	}
	if b.all.Add(int64(size)) > maxInbound {
		b.all.Add(int64(-size))
		return ErrOverloaded
	}
	b.items++
	b.bytes += size
	return nil
}

// free gives reserved room back.
func (b *inbox[T]) free(size int) {
	b.mu.Lock()
	b.items--
	b.bytes -= size
	b.mu.Unlock()
	b.all.Add(int64(-size))
}

// put queues an item in reserved room. If the inbox is closed, it frees the room and returns ErrClosed.
func (b *inbox[T]) put(item T, size int) error {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		b.free(size)
		return ErrClosed
	}
	b.queue.push(boxed[T]{item, size})
	if b.running < b.workers {
		b.running++
		b.wg.Add(1)
		go b.work() // ends when the queue is empty
	}
	b.mu.Unlock()
	return nil
}

// offer reserves room for the item and queues it.
func (b *inbox[T]) offer(item T, size int) error {
	if err := b.reserve(size); err != nil {
		return err
	}
	return b.put(item, size)
}

func (b *inbox[T]) work() {
	defer b.wg.Done()
	for {
		b.mu.Lock()
		next, ok := b.queue.pop()
		if !ok {
			b.running--
			b.mu.Unlock()
			return
		}
		b.mu.Unlock()
		b.handle(next.item)
		b.free(next.size)
	}
}

// close returns the waiting items and refuses new ones. Items that are being handled run to completion.
func (b *inbox[T]) close() (waiting []T) {
	b.mu.Lock()
	b.closed = true
	var dropped int
	for {
		next, ok := b.queue.pop()
		if !ok {
			break
		}
		b.items--
		b.bytes -= next.size
		dropped += next.size
		waiting = append(waiting, next.item)
	}
	b.mu.Unlock()
	b.all.Add(int64(-dropped))
	return waiting
}

// fifo is a queue that reuses its memory.
type fifo[T any] struct {
	items []T
	head  int
}

func (q *fifo[T]) push(v T) {
	if q.head > len(q.items)/2 && len(q.items) == cap(q.items) {
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items, q.head = q.items[:n], 0
	}
	q.items = append(q.items, v)
}

func (q *fifo[T]) pop() (v T, ok bool) {
	if q.head == len(q.items) {
		return v, false
	}
	var zero T
	v, q.items[q.head] = q.items[q.head], zero
	q.head++
	if q.head == len(q.items) {
		q.items, q.head = q.items[:0], 0
	}
	return v, true
}

func (q *fifo[T]) front() *T {
	if q.head == len(q.items) {
		return nil
	}
	return &q.items[q.head]
}

func (q *fifo[T]) len() int { return len(q.items) - q.head }
