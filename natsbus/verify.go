package natsbus

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
)

const (
	verifyWait = 2 * time.Second // after this, an unfinished verification is reported in its current state
	maxRunName = 64              // bytes
)

// verifyQuestion asks a node to verify its replica, or to report its progress.
type verifyQuestion struct {
	Store string `json:"store"`
	ID    uint64 `json:"id"`
	Run   string `json:"run"`
}

// replyVerify asks every node that should have a replica of the store. Those nodes keep the state of the
// run, so the client's next request may go to any node.
func (n *node) replyVerify(r *request) {
	var q api.VerifyRequest
	if !r.decode(&q) {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, readTimeout)
	defer cancel()
	r.reply(n.verify(ctx, r.subject.Name, q))
}

// Verify verifies every replica of a store and waits for the results. It returns nil if no results are available.
func (b *Bus) Verify(ctx context.Context, store string) []api.VerifiedReplica {
	for q := (api.VerifyRequest{Run: nuid.Next()}); ctx.Err() == nil && b.node.backend.Load() != nil; {
		try, cancel := context.WithTimeout(ctx, readTimeout)
		res, err := b.node.verify(try, store, q)
		cancel()
		if err != nil {
			break
		}
		if res.Done {
			return res.Replicas
		}
	}
	return nil
}

func (n *node) verify(ctx context.Context, store string, q api.VerifyRequest) (*api.VerifyResponse, *api.Error) {
	if len(q.Run) > maxRunName {
		return nil, api.ErrBadRequest.With("run has %d bytes, and may have %d; "+
			"leave it out, or send that of the last reply", len(q.Run), maxRunName)
	}
	if err := n.checkStoreOf("verify", store); err != nil {
		return nil, err
	}
	if _, err := n.knows(ctx, store); err != nil {
		return nil, err
	}
	be := n.backend.Load()
	record, exists := be.Config.Record(store)
	if store == api.ConfigStore {
		record.Members = be.Directory.Members()
	} else if !exists {
		return nil, n.storeNotFound(store)
	}
	holders := slices.Sorted(slices.Values(slices.Concat(record.Members, record.Readers)))
	res := &api.VerifyResponse{
		Type: api.TypeVerify, Store: store, Run: cmp.Or(q.Run, nuid.Next()),
		Replicas: make([]api.VerifiedReplica, len(holders)),
	}
	var wg sync.WaitGroup
	for i, id := range holders {
		wg.Go(func() { // ends with ctx
			res.Replicas[i] = n.askVerify(ctx, id, verifyQuestion{store, record.ID, res.Run})
			res.Replicas[i].Node = raftnode.ServerName(id)
		})
	}
	wg.Wait()
	res.Done = !slices.ContainsFunc(res.Replicas, func(r api.VerifiedReplica) bool { return !r.Done() })
	res.Sound = len(holders) > 0 &&
		!slices.ContainsFunc(res.Replicas, func(r api.VerifiedReplica) bool { return !r.Sound() })
	return res, nil
}

func (n *node) askVerify(ctx context.Context, serverID string, q verifyQuestion) (found api.VerifiedReplica) {
	if serverID == n.cfg.ServerID {
		return n.verifyHere(ctx, q)
	}
	if !slices.Contains(n.others(), serverID) {
		return api.VerifiedReplica{State: api.ReplicaUnknown, Problem: "the node is down"}
	}
	raw, err := n.peers.Ask(ctx, serverID, askVerify, q)
	if err == nil {
		err = json.Unmarshal(raw, &found)
	}
	if err != nil {
		return api.VerifiedReplica{
			State:   api.ReplicaUnknown,
			Problem: fmt.Sprintf("the node did not answer (%v); it may be starting or stopping", err),
		}
	}
	return found
}

func (n *node) verifyHere(ctx context.Context, q verifyQuestion) api.VerifiedReplica {
	ctx, cancel := context.WithTimeout(ctx, verifyWait)
	defer cancel()
	return n.backend.Load().Stores.Verifications.Ask(ctx, q.Store, q.ID, q.Run)
}

func (n *node) onVerify(ctx context.Context, question []byte) (any, error) {
	var q verifyQuestion
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, err
	}
	return n.verifyHere(ctx, q), nil
}
