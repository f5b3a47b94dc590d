package httpapi

import (
	"math"
	"runtime"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
)

// Limits of a node with plenty of descriptors and memory. docs/reference/limits.md lists them.
const (
	maxStreams    = 24_000
	maxRequests   = 8_000
	maxBodyBytes  = 128 << 20 // the total of all request bodies in progress
	maxReplyBytes = 256 << 20 // the total of all replies that clients have not received yet

	// spare is how many connections there may be beyond the requests, so that a further request gets an error.
	spare = 64
	// largeReply is the size from which a reply counts against a budget.
	largeReply = 8 << 10

	// The memory that is planned for a request that waits, and for a stream.
	requestBytes, streamBytes = 48 << 10, 16 << 10
)

// budgets are what requests hold. Each is divided among the callers; see budget.Shares.
type budgets struct {
	requests, streams, bodies, replies *budget.Shares
	decoders                           *budget.Shares // see exchange.decode
	mostBodies, mostUnread             int
}

// newBudgets derives the budgets from the process's limit of memory. Server.fit sizes requests and streams.
func newBudgets(memory uint64) budgets {
	const least = 4 * api.MaxPayload // so that the largest message fits into a share
	bodies := int(min(maxBodyBytes, max(memory/8, least)))
	return budgets{
		requests: budget.NewShares(0),
		streams:  budget.NewLooseShares(0, maxStreams/2), // a small node may have all its streams in one store
		bodies:   budget.NewShares(bodies), mostBodies: bodies,
		mostUnread: int(min(max(memory/8, least), math.MaxInt)),
		replies:    budget.NewShares(int(min(maxReplyBytes, max(memory/6, least)))),
		decoders:   budget.NewShares(2 * runtime.GOMAXPROCS(0)),
	}
}

// fit sizes what needs a file descriptor by how many the node can spare, which changes with the number of its stores.
func (s *Server) fit() {
	const fewest = 24
	sixth := uint64(max(s.cfg.Node.SpareDescriptors()-spare, fewest) / 6)
	eighth := s.cfg.Descriptors / 8
	requests := s.requests.Resize(int(min(maxRequests, eighth, sixth, s.cfg.Memory/3/requestBytes)))
	s.streams.Resize(int(min(maxStreams, 5*min(eighth, sixth), s.cfg.Memory/3/streamBytes)))
	s.connections.most.Store(int64(requests + spare))
}

// holding is an exchange's use of one budget.
type holding struct {
	of    *budget.Shares
	share string
	n     int
}

func (h *holding) grow(of *budget.Shares, share string, n int) bool {
	_, ok := of.Acquire(share, n)
	if ok {
		*h = holding{of, share, h.n + n}
	}
	return ok
}

// reach is like grow, up to n units in all.
func (h *holding) reach(of *budget.Shares, share string, n int) bool {
	return n <= h.n || h.grow(of, share, n-h.n)
}

func (h *holding) free() {
	if h.n > 0 {
		h.of.Release(h.share, h.n)
		h.n = 0
	}
}
