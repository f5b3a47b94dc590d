package natsbus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// submissions handles configuration changes that this node accepts at once and has written later.
type submissions struct {
	*node
	config     *configurator
	delivering context.Context
	end        context.CancelFunc
}

func newSubmissions(n *node, config *configurator) *submissions {
	s := &submissions{node: n, config: config}
	s.delivering, s.end = context.WithCancel(n.ctx)
	return s
}

// run delivers accepted submissions to the config store's leader until stop is called.
func (ss *submissions) run() { ss.backend.Load().Outbox.Run(ss.delivering, ss.deliver) }

// maxSubmitted bounds the bytes of submissions that wait for onSubmit.
const maxSubmitted = 32 << 20

// onSubmit admits changes of the configuration that are written later. It handles one after the
// other, so those of a client are delivered in the order in which they were sent.
func (ss *submissions) onSubmit(m *nats.Msg, counted *tally) {
	defer ss.work.Done(ss.work.Add())
	r := ss.requests.admit(m, counted)
	if r == nil {
		return
	}
	if _, queued, err := m.Sub.Pending(); err == nil && queued > maxSubmitted {
		r.fail(api.ErrOverloaded.With("node %s has more than %d MiB of submissions queued; "+
			"nothing was accepted; slow down and retry", ss.name, maxSubmitted>>20))
		return
	}
	if err := r.acquireWrite(); err != nil {
		r.fail(err)
		return
	}
	id, change, err := submitted(r)
	if err != nil {
		r.fail(err)
		return
	}
	be := ss.backend.Load()
	if be.Directory.IsGone(ss.cfg.ServerID) {
		r.fail(api.ErrShuttingDown.With("node %s was taken out of the cluster; nothing was accepted; "+
			"retry to reach another node", ss.name))
		return
	}
	if done, ok, err := be.Config.Repeated(ss.ctx, id, change); ok {
		r.reply(doneSubmission(id, &done), err)
		return
	}
	s, err := be.Outbox.Add(id, change)
	r.reply(ss.pendingSubmission(&s), err)
}

func submittedPut(r *request) (string, api.StoreChange, *api.Error) {
	var q api.ConfigSubmitPutRequest
	_, err := decodeExpecting(r, r.msg.Data, &q, &q.ExpectedVersion)
	return q.RequestID, api.StoreChange{
		Store:           r.subject.Name,
		Put:             &api.StorePut{Options: q.Options, SameAs: q.SameAs},
		ExpectedVersion: q.ExpectedVersion,
	}, err
}

func submittedDelete(r *request) (string, api.StoreChange, *api.Error) {
	var q api.ConfigSubmitDeleteRequest
	_, err := decodeExpecting(r, r.msg.Data, &q, &q.ExpectedVersion)
	return q.RequestID, api.StoreChange{Store: r.subject.Name, Delete: true, ExpectedVersion: q.ExpectedVersion}, err
}

// submitted decodes a request of the class submit. The id is a configsvc.RequestKey.
func submitted(r *request) (id string, change api.StoreChange, err *api.Error) {
	if r.subject.Store != api.ConfigStore {
		return "", change, api.ErrUnknownVerb.With("%s.submit is not known; only changes of the configuration are "+
			"accepted for later: config.submit.put.<store> and config.submit.delete.<store>", r.subject.Store)
	}
	if r.verb.submit == nil {
		return "", change, api.UnknownVerb(r.subject)
	}
	if err := cmp.Or(checkNamed(r), r.checkAdminSize(), r.checkNoBasis()); err != nil {
		return "", change, err
	}
	id, change, err = r.verb.submit(r)
	if err == nil {
		err = change.Check()
	}
	if id != "" && err == nil {
		err = api.CheckRequestID(id)
	}
	id = cmp.Or(r.ownID(id, form.ConfigRequestID(r.msg)), nuid.Next())
	return r.asker.RequestKey(id), change, err
}

func (ss *submissions) pendingSubmission(s *configsvc.Submission) *api.SubmissionResponse {
	state := api.SubmissionWaiting
	if s.Refused != nil {
		state = api.SubmissionRefused
	}
	return &api.SubmissionResponse{
		Type: api.TypeSubmission, Submission: configsvc.RequestID(s.ID), State: state,
		Store: s.Change.Store, Node: ss.name, Accepted: s.Accepted, Reason: s.Reason(),
	}
}

func doneSubmission(id string, done *configsvc.Result) *api.SubmissionResponse {
	res := &api.SubmissionResponse{
		Type:       api.TypeSubmission,
		Submission: configsvc.RequestID(id),
		State:      api.SubmissionDone,
		Position:   done.Position,
	}
	if len(done.Changes) > 1 {
		res.Changes = done.Changes
		return res
	}
	c := done.Changes[0]
	res.Store, res.Version, res.Incarnation = c.Store, &c.Version, c.Incarnation
	return res
}

// deliver asks the config store's leader to write a submission that this node accepted. If the answer is
// lost, the call may be repeated, because the leader recognizes a submission that it has written.
func (ss *submissions) deliver(ctx context.Context, s configsvc.Submission) *api.Error {
	be := ss.backend.Load()
	store, ok := be.Stores.Get(api.ConfigStore)
	if !ok {
		return api.ErrNotReady.With("node %s has not opened the configuration", ss.name)
	}
	hold, stop := context.WithTimeout(ctx, route.LeaderWait)
	leadership, err := store.WaitLeadership(hold, route.Known)
	stop()
	if err != nil {
		return api.ErrNoLeader.With("the store config has no leader that a majority follows; " +
			"this is delivered when it has one")
	}
	try, cancel := context.WithTimeout(ctx, route.ForwardWait)
	defer cancel()
	refused := ss.deliverTo(try, leadership, s)
	if refused == nil { // wait, so that a client always finds the submission in the outbox or in the configuration
		refused = be.Config.AwaitRequest(try, s.ID)
	}
	return refused
}

// lastDelivery is how long a stopping node keeps trying to deliver accepted submissions. The rest are
// delivered after its next start.
const lastDelivery = time.Second

func (ss *submissions) stop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastDelivery)
	defer cancel()
	ss.backend.Load().Outbox.Flush(ctx)
	ss.end()
}

func (ss *submissions) deliverTo(
	ctx context.Context, leadership raftnode.Leadership, s configsvc.Submission,
) *api.Error {
	if leadership.Role == raftnode.Serving {
		_, err := ss.config.writeConfig(ctx, s.ID, []api.StoreChange{s.Change})
		return err
	}
	leader := raftnode.ServerName(leadership.Leader)
	raw, err := ss.peers.Ask(ctx, leadership.Leader, askDeliver, &s)
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return api.ErrNotReady.With("node %s, which leads the store config, cannot be reached", leader)
	case err != nil:
		return api.ErrTimeout.With("node %s, which leads the store config, did not answer: %v", leader, err)
	}
	return form.ErrorOf(raw)
}

// onDeliver writes a submission of another node.
func (ss *submissions) onDeliver(raw []byte) (any, error) {
	ctx, cancel := context.WithTimeout(ss.ctx, route.ForwardWait)
	defer cancel()
	var s configsvc.Submission
	reply := api.Reply{Type: api.TypeSubmission}
	if err := json.Unmarshal(raw, &s); err != nil {
		reply.Error = api.ErrInternal.With("a submission of another node is not understood: %v", err)
	} else {
		_, reply.Error = ss.config.writeConfig(ctx, s.ID, []api.StoreChange{s.Change})
	}
	return api.Marshal(reply)
}

// submissionOf returns the state of one of the asker's submissions or transactions. A user with a role
// for the cluster also finds those of cluster admins, and a provisioner's as <user>.<id>.
func (ss *submissions) submissionOf(
	ctx context.Context, asker *server.Asker, id string,
) (*api.SubmissionResponse, *api.Error) {
	if id == "" {
		return nil, api.ErrBadName.With("the submission's id is missing; put it after the verb: %s.<id>",
			ss.subjects.Read(api.ConfigStore, "submission", ""))
	}
	seesAll, invalid := asker.Sees(api.ClusterStore), api.CheckRequestID(id)
	if invalid != nil && (!seesAll || configsvc.CheckRequestKey(id) != nil) {
		return nil, invalid
	}
	if own := asker.RequestKey(id); invalid == nil && own != id {
		if found, err := ss.submission(ctx, own); err == nil || !seesAll || !errors.Is(err, api.ErrSubmissionNotFound) {
			return found, err
		}
	}
	return ss.submission(ctx, id)
}

// submission returns the state of the submission or transaction with the key. Every node knows those that
// are written. The others are known only to the node that accepted them, so all nodes are asked.
func (ss *submissions) submission(ctx context.Context, key string) (*api.SubmissionResponse, *api.Error) {
	id := configsvc.RequestID(key)
	if found := ss.submissionHere(key); found != nil {
		return found, nil
	}
	found, silent := ss.askSubmission(ctx, key)
	if found != nil {
		return found, nil
	}
	if err := ss.backend.Load().Config.Catchup(ctx, api.ReadOptions{}); err != nil {
		return nil, err.With("no node that answers has submission %s, "+
			"and whether it is written cannot be determined now: %s", id, err.Description)
	}
	// The submission was delivered while the other nodes were being asked.
	if found := ss.submissionHere(key); found != nil {
		return found, nil
	}
	if len(silent) > 0 {
		return nil, api.ErrNotReady.With("submission %s is not written, and no node that answers has it; "+
			"%s may have it and does not answer", id, strings.Join(silent, ", "))
	}
	return nil, api.ErrSubmissionNotFound.With("no node knows a submission or transaction %s", id)
}

// submissionHere returns what this node knows about the submission, or nil.
func (ss *submissions) submissionHere(id string) *api.SubmissionResponse {
	be := ss.backend.Load()
	s, kept := be.Outbox.Get(id) // check the outbox first: a submission leaves it once written
	if done, ok := be.Config.Request(id); ok {
		return doneSubmission(id, &done)
	}
	if kept {
		return ss.pendingSubmission(&s)
	}
	return nil
}

// askSubmission asks the other nodes. It returns the names of those that may know more and did not
// answer.
func (ss *submissions) askSubmission(ctx context.Context, id string) (found *api.SubmissionResponse, silent []string) {
	var mu sync.Mutex // guards found and silent
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	peer.Each(ctx, ss.backend.Load().Directory.Members(), silentFor, func(ctx context.Context, member string) error {
		raw, err := ss.peers.Ask(ctx, member, askSubmission, []byte(id))
		mu.Lock()
		defer mu.Unlock()
		var res api.SubmissionResponse
		switch {
		case err != nil:
			silent = append(silent, raftnode.ServerName(member))
		case json.Unmarshal(raw, &res) == nil && res.State != "":
			found = &res
			cancel()
		}
		return err
	})
	slices.Sort(silent)
	return found, silent
}

func (ss *submissions) onSubmission(raw []byte) (any, error) {
	res := ss.submissionHere(string(raw))
	if res == nil {
		res = &api.SubmissionResponse{}
	}
	return api.Marshal(res)
}
