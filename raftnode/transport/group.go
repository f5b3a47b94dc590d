package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	inboxItems = 512      // requests of one group that wait for raft, per inbox
	inboxBytes = 64 << 20 // their total size; a single request may be larger
	splitBytes = 8 << 20  // most bytes of entries in one message; larger requests are split
)

// Inspect is called with each request from a peer before raft sees it, and may change the request. If it
// returns an answer, which must be of raft's response type, or an error, that is sent back and raft does not
// see the request. Requests that a server sends to itself are not inspected. Calls for requests with entries
// are made one at a time, but other requests are inspected concurrently with them. Inspect may read the log,
// and must not wait for raft.
type Inspect func(req any) (answer any, err error)

// Group is raft's transport for one group. The address of a server is its id.
//
// Incoming requests wait in three inboxes, so that neither a vote nor a heartbeat waits behind entries. Each
// inbox passes its requests to raft one at a time, in order.
type Group struct {
	// Acknowledged, if not nil, is called when a peer has accepted a request, with the last index that the
	// request proves the peer to have. It must not block, and must be set before the first request.
	Acknowledged func(peer string, index uint64)

	inspect       Inspect      // may be nil
	refusalLogged atomic.Int64 // when a refused request was last logged, in Unix nanoseconds
	transport     *Transport
	key           string
	localAddr     []byte
	consumer      chan raft.RPC
	beats         *inbox[request]
	votes         *inbox[request]
	log           *inbox[request]
	done          chan struct{}  // closed by Close
	wg            sync.WaitGroup // the inboxes' workers

	transfers    context.Context // context of snapshot transfers in both directions; done after EndSnapshots
	endTransfers context.CancelFunc

	mu     sync.Mutex // guards what follows
	closed bool
}

var (
	_ raft.Transport   = (*Group)(nil)
	_ raft.WithClose   = (*Group)(nil)
	_ raft.WithPreVote = (*Group)(nil)
)

func newGroup(t *Transport, key string) *Group {
	g := &Group{transport: t, key: key, consumer: make(chan raft.RPC), done: make(chan struct{})}
	g.localAddr = []byte(g.LocalAddr())
	g.transfers, g.endTransfers = context.WithCancel(t.ctx)
	box := func() *inbox[request] {
		answer := make(chan raft.RPCResponse, 1)
		return &inbox[request]{
			workers: 1, maxItems: inboxItems, maxBytes: inboxBytes, all: &t.inbound, wg: &g.wg,
			handle: func(r request) { g.serve(r, answer) },
		}
	}
	g.beats, g.votes, g.log = box(), box(), box()
	return g
}

// Consumer returns the channel on which raft gets its peers' requests.
func (g *Group) Consumer() <-chan raft.RPC { return g.consumer }

// LocalAddr returns this server's address: its id.
func (g *Group) LocalAddr() raft.ServerAddress { return raft.ServerAddress(g.transport.cfg.LocalID) }

// EncodePeer returns the server's address as bytes, which must not be changed. Raft asks for its own in every message.
func (g *Group) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte {
	if addr == g.LocalAddr() {
		return g.localAddr
	}
	return []byte(addr)
}

// DecodePeer returns what EncodePeer was given.
func (g *Group) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler ignores raft's fast path for heartbeats. That path runs concurrently with raft's main
// goroutine, and a heartbeat that arrives between two statements of timeoutNow (raft 1.8.0) turns a replica
// that was told to campaign back into a follower. The transferring leader would then refuse writes for a
// whole election timeout. So heartbeats go through raft's main loop like other requests.
func (g *Group) SetHeartbeatHandler(func(raft.RPC)) {}

// isHeartbeat reports whether the request only announces that the leader is alive.
func isHeartbeat(m *raft.AppendEntriesRequest) bool {
	return m.Term != 0 && len(m.Entries) == 0 && m.PrevLogEntry == 0 && m.PrevLogTerm == 0 && m.LeaderCommitIndex == 0
}

// admit queues a peer's request for raft; its errors are inbox.reserve's.
func (g *Group) admit(r request, size int) error {
	box := g.votes
	if m, ok := r.cmd.(*raft.AppendEntriesRequest); ok {
		box = g.log
		if isHeartbeat(m) {
			box = g.beats
		}
	}
	return box.offer(r, size)
}

// serve passes a request to raft and sends the reply. answer is the inbox's reusable channel for raft's
// response, and must be empty.
func (g *Group) serve(r request, answer chan raft.RPCResponse) {
	if time.Since(r.at) > g.transport.cfg.IOTimeout { // the sender has given up
		r.reply(nil, ErrTimeout)
		return
	}
	if a, err := g.inspected(r.cmd); a != nil || err != nil {
		r.reply(a, err)
		return
	}
	rpc := raft.RPC{Command: r.cmd, RespChan: answer}
	select {
	case g.consumer <- rpc:
	case <-g.done:
		r.reply(nil, ErrClosed)
		return
	}
	select {
	case a := <-answer:
		r.reply(a.Response, a.Error)
	case <-g.done: // raft does not answer once it shuts down, but it may have answered before
		select {
		case a := <-answer:
			r.reply(a.Response, a.Error)
		default:
			r.reply(nil, ErrClosed)
		}
	}
}

// refusalAgain is the least time between two warnings of a group about requests that are refused.
const refusalAgain = time.Minute

func (g *Group) inspected(req any) (answer any, err error) {
	if g.inspect == nil {
		return nil, nil
	}
	answer, err = g.inspect(req)
	now := time.Now().UnixNano()
	if last := g.refusalLogged.Load(); err != nil && now-last >= int64(refusalAgain) &&
		g.refusalLogged.CompareAndSwap(last, now) {
		g.transport.cfg.Logger.Warn("a peer's request is refused", "group", g.key, "error", err)
	}
	return answer, err
}

// AppendEntries sends a heartbeat over the control connection, anything else over the log
// connection. Entries of more than 8 MiB go as several requests one after the other.
func (g *Group) AppendEntries(
	_ raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if isHeartbeat(req) {
		return g.ask(string(to), kindControl, patientLane, req, resp)
	}
	for part, rest := split(req); ; part, rest = split(rest) {
		err := g.ask(string(to), kindLog, g.key, part, resp)
		if err != nil || !resp.Success {
			return err
		}
		g.acknowledged(string(to), part)
		if rest == nil {
			return nil
		}
	}
}

// AppendEntriesPipeline is not supported, so raft has one request in flight to each follower. Peers may still
// send several at once; the inbox keeps their order.
func (g *Group) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (g *Group) acknowledged(peer string, req *raft.AppendEntriesRequest) {
	if g.Acknowledged != nil {
		g.Acknowledged(peer, req.PrevLogEntry+uint64(len(req.Entries)))
	}
}

// split splits a request whose entries are too large for one message; rest is nil when nothing remains. rest
// is the request that a leader sends to a follower that has the entries of part, so a follower that accepts
// it has all of them (Raft §5.3, log matching).
func split(req *raft.AppendEntriesRequest) (part, rest *raft.AppendEntriesRequest) {
	size := 0
	for i, e := range req.Entries {
		size += entryBytes(e)
		if size <= splitBytes || i == 0 {
			continue
		}
		first, second := *req, *req
		first.Entries, second.Entries = req.Entries[:i:i], req.Entries[i:]
		second.PrevLogEntry, second.PrevLogTerm = req.Entries[i-1].Index, req.Entries[i-1].Term
		return &first, &second
	}
	return req, nil
}

// RequestVote asks for a vote.
func (g *Group) RequestVote(
	_ raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return g.ask(string(to), kindControl, urgentLane, req, resp)
}

// RequestPreVote asks whether the server would grant its vote.
func (g *Group) RequestPreVote(
	_ raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return g.ask(string(to), kindControl, urgentLane, req, resp)
}

// TimeoutNow tells the server, which may be this one, to campaign at once.
func (g *Group) TimeoutNow(
	_ raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return g.ask(string(to), kindControl, urgentLane, req, resp)
}

// ask sends a request to the server's replica of the group and waits for the answer, for at most an IOTimeout
// once there is a connection. resp is changed only on success.
func (g *Group) ask(to string, kind byte, lane string, req, resp any) error {
	if to == g.transport.cfg.LocalID {
		return g.askSelf(req, resp)
	}
	c, err := g.transport.link(to, kind).get(g.done)
	if err != nil {
		return g.wrap(to, err)
	}
	m, size, err := g.question(req)
	if err != nil {
		return g.wrap(to, err)
	}
	e := exchanges.Get().(*exchange)
	e.resp, e.err, e.deadline = resp, nil, g.deadline(size)
	id, err := c.ask(e, lane, m)
	if err == nil {
		select {
		case <-e.done:
			err = e.err
		case <-g.done:
			err = ErrClosed
			if !c.forget(id) {
				<-e.done
			}
		}
	}
	e.resp = nil
	exchanges.Put(e)
	if err != nil {
		return g.wrap(to, err)
	}
	return nil
}

func (g *Group) wrap(to string, err error) error {
	if errors.Is(err, errStopped) {
		err = ErrClosed
	}
	return fmt.Errorf("group %s at %s: %w", g.key, to, err)
}

// question encodes a request. size is the message's length in bytes.
func (g *Group) question(req any) (m *message, size int, err error) {
	if append, ok := req.(*raft.AppendEntriesRequest); ok {
		for _, e := range append.Entries {
			size += entryBytes(e)
		}
	}
	m = messageFor(frameQuestion, size)
	if m.payload, err = appendQuestion(m.payload, g.transport.cfg.LocalID, g.key, req); err != nil {
		return nil, 0, err
	}
	size = len(m.payload)
	if size > maxMessage {
		return nil, 0, fmt.Errorf("a message of %d bytes, at most %d are allowed", size, maxMessage)
	}
	return m, size, nil
}

// deadline returns the time by which a request of the given size must be answered.
func (g *Group) deadline(size int) time.Time {
	return time.Now().Add(g.transport.cfg.IOTimeout * time.Duration(1+size/splitBytes))
}

// selfCall is what askSelf waits with. It is used again only after raft has answered.
type selfCall struct {
	answer chan raft.RPCResponse
	timer  *time.Timer
}

var selfCalls = sync.Pool{New: func() any {
	return &selfCall{make(chan raft.RPCResponse, 1), time.NewTimer(time.Hour)}
}}

// askSelf hands raft a request from this server itself. It bypasses the inboxes, since the caller waits for
// the answer anyway.
func (g *Group) askSelf(req, resp any) error {
	to := g.transport.cfg.LocalID
	c := selfCalls.Get().(*selfCall)
	c.timer.Reset(g.transport.cfg.IOTimeout)
	a, err := c.ask(g, req)
	c.timer.Stop()
	if err != nil {
		return g.wrap(to, err)
	}
	selfCalls.Put(c)
	if a.Error != nil {
		return g.wrap(to, a.Error)
	}
	return g.wrapNil(to, copyResponse(resp, a.Response))
}

func (c *selfCall) ask(g *Group, req any) (none raft.RPCResponse, _ error) {
	select {
	case g.consumer <- raft.RPC{Command: req, RespChan: c.answer}:
	case <-c.timer.C:
		return none, ErrTimeout
	case <-g.done:
		return none, ErrClosed
	}
	select {
	case a := <-c.answer:
		return a, nil
	case <-c.timer.C:
		return none, ErrTimeout
	case <-g.done:
		return none, ErrClosed
	}
}

func (g *Group) wrapNil(to string, err error) error {
	if err == nil {
		return nil
	}
	return g.wrap(to, err)
}

func copyResponse(to, from any) error {
	switch to := to.(type) {
	case *raft.AppendEntriesResponse:
		return copyAs(to, from)
	case *raft.RequestVoteResponse:
		return copyAs(to, from)
	case *raft.RequestPreVoteResponse:
		return copyAs(to, from)
	case *raft.TimeoutNowResponse:
		return copyAs(to, from)
	}
	return fmt.Errorf("a %T cannot be asked of oneself", to)
}

func copyAs[T any](to *T, from any) error {
	v, ok := from.(*T)
	if !ok {
		return fmt.Errorf("raft answered with a %T, wanted a %T", from, to)
	}
	*to = *v
	return nil
}

// EndSnapshots aborts the snapshots in transit from and to this server with ErrClosed, and refuses new ones.
// All other traffic continues. When raft shuts down, it waits for its snapshots before it closes its
// transport, so call EndSnapshots before shutting raft down.
func (g *Group) EndSnapshots() { g.endTransfers() }

// Close ends everything that waits for the group, here and at peers, waits for the group's
// goroutines and frees its key.
func (g *Group) Close() error {
	g.mu.Lock()
	first := !g.closed
	g.closed = true
	g.mu.Unlock()
	if first {
		t := g.transport
		t.mu.Lock()
		if t.groups[g.key] == g {
			delete(t.groups, g.key)
		}
		t.mu.Unlock()
		close(g.done)
		g.EndSnapshots()
		for _, box := range []*inbox[request]{g.beats, g.votes, g.log} {
			for _, r := range box.close() {
				r.reply(nil, ErrClosed)
			}
		}
	}
	g.wg.Wait()
	return nil
}

// InstallSnapshot streams a snapshot to the server over a connection of its own, at the transport's
// SnapshotRate, and waits until its raft has it. At most SnapshotsOut do so at once; the others
// wait an IOTimeout for a place and then give up with ErrOverloaded.
//
// It fails when the peer is silent for an IOTimeout, when EndSnapshots is called, or when an overall deadline
// passes. That deadline allows an IOTimeout for each 256 KiB of the snapshot, plus the time that the rate
// limit requires.
func (g *Group) InstallSnapshot(
	_ raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	return g.wrapNil(string(to), g.sendSnapshot(string(to), req, resp, data))
}
