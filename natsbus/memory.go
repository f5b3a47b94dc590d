package natsbus

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/stores/delivery"
)

// The budgets of a node. Each is divided among stores, see budget.Shares.
const (
	maxSlots   = 8192    // requests that are being answered, beyond the writes in flight at leaders
	maxWaiting = 100_000 // fetches, and reads that ask to wait

	// maxRequestBytes bounds the memory of requests in progress, both their raw and their decoded form.
	maxRequestBytes = 128 << 20
	writeOverhead   = 512 // bytes charged for each write beyond its size; other requests are limited by slots

	// maxWorkBytes bounds the replies that are being built. A read reserves its part, called its turn,
	// before it builds the reply. It waits at most turnWait for that, which is less than clients wait for
	// the reply.
	maxWorkBytes = 256 << 20
	turnWait     = 3 * time.Second

	// maxAheadBytes bounds the events that subscriptions have read before they deliver them.
	maxAheadBytes = 64 << 20

	// largeReply is the size from which a reply to a read is refused while its client has a backlog.
	largeReply = 32 << 10
)

// pageWork is the memory that a read needs at most, unless its verb needs another amount: a page of
// events as it is stored, decoded and encoded.
const pageWork = 8 << 20

// eventWork is what each event adds to pageWork. An event's stream name does not count toward a page's size.
const eventWork = 2 << 10

// shareOf returns the name of the budget share that the request uses. A store's reads and writes have
// separate shares. All users read the configuration and the cluster, so for those reads each user has a share
// for each verb.
func (r *request) shareOf() string {
	s := r.subject
	switch {
	case s.Class != api.ClassRead && !r.isFetch() && !r.verb.has(ofConsumer):
		return s.Store
	case s.Store != api.ConfigStore && s.Store != api.ClusterStore:
		return s.Store + ".read"
	}
	verb, _ := api.FindVerb(s)
	return s.Store + "." + verb.Verb + "." + r.asker.Name
}

func (r *request) isFetch() bool { return r.verb.has(fetchesEvents) }

// spawn runs fn in the background, or refuses the request if too much is under way.
func (r *request) spawn(fn func()) {
	if err := r.trySpawn(fn); err != nil {
		r.fail(err)
	}
}

func (r *request) trySpawn(fn func()) *api.Error {
	q, store := r.at, r.subject.Store
	r.share = r.shareOf()
	if store != api.ConfigStore && store != api.ClusterStore && !q.backend.Load().Config.Has(store) {
		r.share = "" // nonexistent stores use one share, or random names would each get their own
	}
	slots := q.slots
	// Look for wait_ms before decoding, so that a burst of long polls does not use ordinary slots even
	// briefly.
	if (r.subject.Class == api.ClassRead || r.verb.has(ofConsumer)) && bytes.Contains(r.msg.Data, []byte(`"wait_ms"`)) {
		slots = q.waiting
	}
	if err := r.acquire(r.msg.Size()); err != nil {
		return err
	}
	share := r.share
	if used, ok := slots.Acquire(share, 1); !ok {
		return route.NoSlot(q.name, store, used)
	}
	q.work.Go(func() { // ends with the request, which its own time limit bounds
		defer slots.Release(share, 1)
		fn()
	})
	return nil
}

// acquireWrite reserves the budget that a write needs before it is decoded.
func (r *request) acquireWrite() *api.Error {
	r.release() // a write to a store that was unknown has used the share of nonexistent stores
	r.share = r.shareOf()
	if !r.isFetch() {
		return r.acquire(r.msg.Size() + writeOverhead)
	}
	used, ok := r.at.waiting.Acquire(r.share, 1)
	r.waitSlot = ok
	if !ok {
		return route.NoSlot(r.at.name, r.subject.Store, used)
	}
	return r.acquire(r.msg.Size())
}

// acquireDecoded reserves the memory that the decoded payload will take, and returns that size.
func (r *request) acquireDecoded() (int, *api.Error) {
	n := form.DecodedSize(r.msg, r.subject)
	if len(r.msg.Data)+n > maxRequestBytes/2 {
		return 0, api.ErrTooLarge.With("the request has more objects and list elements than any request may have; " +
			"nothing was written; split it")
	}
	return n, r.acquire(n)
}

// checkAdminSize refuses a large submission or change of the cluster. None needs to be large, and
// they are decoded where other requests queue behind them.
func (r *request) checkAdminSize() *api.Error {
	const most = 64 << 10
	if n := len(r.msg.Data); n > most && !r.verb.has(ofConsumer) {
		return api.ErrTooLarge.With("the request has %d bytes; %s.%s takes at most %d; subjects.md lists its fields",
			n, r.subject.Store, r.subject.Class, most)
	}
	return nil
}

// acquire adds to the memory that the request holds until it is replied to.
func (r *request) acquire(bytes int) *api.Error {
	if bytes == 0 {
		return nil
	}
	if used, ok := r.at.memory.Acquire(r.share, bytes); !ok {
		return api.ErrOverloaded.With("node %s has requests to store %s with %d bytes under way, which is its share; "+
			"slow down and retry", r.at.name, r.subject.Store, used)
	}
	r.acquired += bytes
	return nil
}

func (r *request) releaseBytes(bytes int) {
	if bytes > 0 {
		r.at.memory.Release(r.share, bytes)
		r.acquired -= bytes
	}
}

func (r *request) release() {
	r.releaseBytes(r.acquired)
	if r.waitSlot {
		r.at.waiting.Release(r.share, 1)
		r.waitSlot = false
	}
}

// withTurn returns a context with the read's budget.Turn, its reservation of working memory. The memory is
// reserved when the read has nothing more to wait for, see stores.Store.Catchup, and released with the reply.
// query is the decoded request.
func (r *request) withTurn(ctx context.Context, query any) context.Context {
	work := cmp.Or(r.verb.work, pageWork)
	switch q := query.(type) {
	case *api.ReadAllRequest:
		work += eventWork * min(max(q.Limit, 0), api.MaxReadLimit)
	case *api.ReadStreamRequest:
		work += eventWork * min(max(q.Limit, 0), api.MaxReadLimit)
	}
	r.turn = r.at.working.Turn(r.share, work, turnWait)
	return budget.WithTurn(ctx, r.turn)
}

// Memory implements delivery.Pusher. A push subscription has no client that could retry, so it waits for
// memory without a time limit.
func (p *Publisher) Memory(store string) delivery.Memory {
	return delivery.Memory{
		Turn: p.requests.working.Turn(store+".deliver", pageWork, 0), Ahead: p.requests.ahead,
		Orphans: &p.orphans, Survey: surveyor{p.node}.ofStore,
	}
}

// admitReply refuses a large reply to a read whose client is not keeping up with what it is sent.
func (r *request) admitReply(bytes int) *api.Error {
	if bytes < largeReply || r.forwarded {
		return nil
	}
	if r.subject.Class == api.ClassRead && r.isBehind() {
		return r.at.errBacklog()
	}
	r.at.server.NoteReply(r.asker, r.subject.Store, bytes)
	return nil
}

func (r *request) isBehind() bool { return r.at.server.Behind(r.asker, r.subject.Store, r.msg.Reply) }

func (q *requests) errBacklog() *api.Error {
	return api.ErrOverloaded.With("node %s has too many replies that clients have not received yet; "+
		"send fewer requests at once, and retry", q.name)
}
