package server

import "sync"

// recentReplies knows which stores the last farBehind bytes of large replies were from. A connection delivers in
// order, so those are what a user that is far behind has not received.
type recentReplies struct {
	mu      sync.Mutex // guards what follows
	replies []sentReply
	total   int
	ofStore map[string]int
}

type sentReply struct {
	store string
	bytes int
}

func (r *recentReplies) add(store string, bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ofStore == nil {
		r.ofStore = map[string]int{}
	}
	r.replies, r.total = append(r.replies, sentReply{store, bytes}), r.total+bytes
	r.ofStore[store] += bytes
	for r.total > farBehind {
		oldest := r.replies[0]
		r.replies, r.total = r.replies[1:], r.total-oldest.bytes
		if r.ofStore[oldest.store] -= oldest.bytes; r.ofStore[oldest.store] == 0 {
			delete(r.ofStore, oldest.store)
		}
	}
}

// isBusy reports whether a quarter of them were from the store.
func (r *recentReplies) isBusy(store string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ofStore[store] >= farBehind/4
}
