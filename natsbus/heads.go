package natsbus

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/heads"
)

// headBytes is an upper bound on the size of a head in a reply.
const headBytes = 450

// headsService answers cluster.read.heads, from this node's table and those of the other voters.
type headsService struct {
	*node
	table    *heads.Table
	gatherer *heads.Gatherer
	cursors  headsCursors
}

// serve begins to answer the other nodes.
func (h *headsService) serve(b *Bus, be *Backend) error {
	h.table, h.cursors = be.Stores.Heads, newHeadsCursors()
	h.gatherer = heads.NewGatherer(h.ctx,
		heads.Config{Table: h.table, Standing: be.Stores.Standing, Voters: h.voters, Ask: h.ask})
	if err := b.OnQuestion(askHeads, h.onQuestion); err != nil {
		return err
	}
	return b.OnQuestion(askHeadsFor, h.onForwarded)
}

func (h *headsService) voters() (up, down []string) {
	members, _ := h.backend.Load().Directory.Nodes()
	for _, m := range members {
		switch {
		case m.Reader || m.ServerID == h.cfg.ServerID:
		case m.Up:
			up = append(up, m.ServerID)
		default:
			down = append(down, m.ServerID)
		}
	}
	return up, down
}

func (h *headsService) ask(ctx context.Context, serverID string, q heads.Question) (*heads.Answer, error) {
	raw, err := h.peers.Ask(ctx, serverID, askHeads, q)
	if err != nil {
		return nil, err
	}
	answer := new(heads.Answer)
	return answer, json.Unmarshal(raw, answer)
}

func (h *headsService) onQuestion(ctx context.Context, raw []byte) (any, error) {
	var q heads.Question
	if err := json.Unmarshal(raw, &q); err != nil {
		return nil, err
	}
	return h.gatherer.Answer(ctx, q), nil
}

// Known implements configsvc.Heads.
func (h *headsService) Known(ctx context.Context) (*heads.Table, error) {
	_, err := h.gatherer.Gather(ctx, false)
	return h.table, err
}

// Confirm implements configsvc.Heads.
func (h *headsService) Confirm(ctx context.Context) (unsure func(*heads.Row) bool, _ error) {
	unsure, _, err := h.confirm(ctx)
	if err != nil {
		return nil, err
	}
	return unsure, nil
}

func (h *headsService) gather(ctx context.Context, strict bool) (got heads.Gathered, _ *api.Error) {
	got, err := h.gatherer.Gather(ctx, strict)
	if err != nil {
		return got, api.ErrNotReady.With("node %s is still asking the other nodes how far their stores are; "+
			"retry shortly", h.name)
	}
	return got, nil
}

// checkReach refuses to answer on a node that is cut off, because an empty reply would imply that nothing
// has changed.
func (h *headsService) checkReach(missing []string) *api.Error {
	if !mostOf(h.backend.Load().Directory.Voters(), missing) {
		return nil
	}
	return api.ErrNotReady.With("node %s does not hear %s, and so cannot know which stores have changed; "+
		"retry, or ask another node", h.name, strings.Join(names(missing), ", "))
}

// mostOf reports whether the voters have no majority without the missing ones.
func mostOf(voters, missing []string) bool {
	n := 0
	for _, id := range voters {
		if slices.Contains(missing, id) {
			n++
		}
	}
	return n > 0 && 2*n >= len(voters)
}

// headsQuestion is a client's request together with its user.
type headsQuestion struct {
	api.HeadsRequest
	Asker  *server.Asker `json:"asker"`
	Waiter string        `json:"waiter,omitempty"`
}

// scope returns a hash of what the question selects, so that a client's cursor (heads.Mark) is not valid for
// other stores, or after the user's roles have changed.
func (q *headsQuestion) scope() uint32 {
	h := fnv.New32a()
	fmt.Fprint(h, q.Stores, " ", q.Subscription, " ", q.Asker.Grants)
	return h.Sum32()
}

func (rs *reads) readHeads(ctx context.Context, r *request, asked api.HeadsRequest) {
	if err := asked.Check(); err != nil {
		r.fail(err)
		return
	}
	q := headsQuestion{asked, r.asker, r.waiter.id}
	q.Stores, q.Limit = cmp.Or(q.Stores, "*"), max(min(cmp.Or(q.Limit, api.DefaultHeads), r.most()/headBytes), 1)
	r.waits = q.WaitMS > 0
	r.turn.Yield()
	if res := rs.heads.forwardToIssuer(r, q); res != nil {
		r.reply(res, nil)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit(q.WaitMS))
	defer cancel()
	r.reply(rs.heads.answer(ctx, q))
}

// Heads answers cluster.read.heads for a component of this node, which may see all stores. Heads and Head
// may be called once Serve has returned.
func (b *Bus) Heads(ctx context.Context, q api.HeadsRequest) (*api.HeadsResponse, *api.Error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit(q.WaitMS))
	defer cancel()
	q.Stores = "*"
	return b.reads.heads.answer(ctx, headsQuestion{HeadsRequest: q, Asker: server.NoUser})
}

// Head returns what this node knows of the store, without asking another one.
func (b *Bus) Head(store string) api.Head {
	h := b.reads.heads
	if row := h.table.Find(store); row != nil {
		head := row.Head("")
		head.Unsure = h.unheard(row, h.gatherer.Missing())
		return head
	}
	return api.Head{Store: store}
}

// forwardToIssuer forwards the request to the node that issued its cursor. A hub or a load balancer sends each
// request to a different node, and each node would otherwise start the list from the beginning. It returns nil if
// this node must answer.
func (h *headsService) forwardToIssuer(r *request, q headsQuestion) (res *api.HeadsResponse) {
	_, node, _ := h.cursors.open(q.After, q.scope())
	if !r.fromHub && r.msg.Header.Get(server.HeaderAnyNode) == "" || node == h.name {
		return nil
	}
	ctx, cancel := context.WithTimeout(h.ctx, readLimit(q.WaitMS))
	defer cancel()
	defer context.AfterFunc(h.polls, cancel)()
	for _, id := range h.others() {
		if raftnode.ServerName(id) != node {
			continue
		}
		if raw, err := h.peers.Ask(ctx, id, askHeadsFor, q); err != nil || json.Unmarshal(raw, &res) != nil ||
			res.Error != nil {
			return nil
		}
	}
	return res
}

func (h *headsService) onForwarded(_ context.Context, raw []byte) (any, error) {
	var q headsQuestion
	if err := json.Unmarshal(raw, &q); err != nil {
		return nil, err
	}
	w := h.waiterOf(q.Waiter)
	defer h.waiters.leave(w)
	ctx, cancel := context.WithTimeout(w.polls, readLimit(q.WaitMS))
	defer cancel()
	res, err := h.answer(ctx, q)
	if err != nil {
		res = &api.HeadsResponse{Type: api.TypeHeads, Error: err}
	}
	return res, nil
}

// answer builds the reply. It reserves working memory (the budget.Turn in ctx) only once it has nothing more
// to wait for.
func (h *headsService) answer(ctx context.Context, q headsQuestion) (*api.HeadsResponse, *api.Error) {
	var after heads.Mark
	if change, _, ok := h.cursors.open(q.After, q.scope()); ok {
		after = h.table.Mark(change)
	}
	query := heads.Query{After: after, Limit: q.Limit, Wanted: func(r *heads.Row) bool {
		return api.MatchStore(q.Stores, r.Store) && q.Asker.Sees(r.Store)
	}}
	var page heads.Page
	var missing []string
	var err *api.Error
	unsure := func(*heads.Row) bool { return false }
	if q.WaitMS > 0 && h.table.Knows(after) {
		page, missing, err = h.await(ctx, query, time.Duration(q.WaitMS)*time.Millisecond)
	} else if unsure, missing, err = h.confirm(ctx); err == nil {
		page = h.table.Since(query)
	}
	if err == nil {
		err = budget.TurnOf(ctx).Take(ctx)
	}
	if err != nil {
		return nil, err
	}
	res := &api.HeadsResponse{
		Type: api.TypeHeads, Heads: make([]api.Head, len(page.Rows)),
		Next: h.cursors.seal(page.Next.Change, q.scope(), h.name), End: page.End, Whole: page.Whole,
		Missing: names(missing),
	}
	for i, row := range page.Rows {
		res.Heads[i] = row.Head(q.Subscription)
		res.Heads[i].Unsure = !row.Dropped && unsure(row)
	}
	return res, nil
}

// await waits for a change.
func (h *headsService) await(
	ctx context.Context, q heads.Query, wait time.Duration,
) (page heads.Page, missing []string, _ *api.Error) {
	defer h.gatherer.Follow()()
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	defer context.AfterFunc(h.polls, cancel)()
	page, missing = h.table.Await(ctx, q), h.gatherer.Missing()
	if len(page.Rows) > 0 {
		return page, missing, nil
	}
	return page, missing, h.checkReach(missing)
}

// confirm updates the table to reflect every write that was acknowledged before the call. unsure reports
// the stores for which that is not certain.
func (h *headsService) confirm(ctx context.Context) (unsure func(*heads.Row) bool, missing []string, _ *api.Error) {
	be := h.backend.Load()
	got, err := h.gather(ctx, true)
	if err == nil {
		err = h.checkReach(got.Missing)
	}
	if err == nil { // catch up with the configuration, so that every store has a row
		err = be.Config.Catchup(budget.WithTurn(ctx, nil), api.ReadOptions{})
	}
	unled := be.Stores.Named(got.Unled)
	return func(r *heads.Row) bool { return unled[r.Store] || h.unheard(r, got.Missing) }, got.Missing, err
}

// unheard reports whether too few of the store's replicas have answered to be sure that the row is current.
func (h *headsService) unheard(r *heads.Row, missing []string) bool {
	return r.Doubtful() || len(missing) > 0 && mostOf(h.storeNodes(r.Store), missing)
}
