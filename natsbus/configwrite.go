package natsbus

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// configurator carries out the requests that the leader of the store config decides: changes of stores, of
// users and of the cluster's nodes.
type configurator struct {
	*node
	heads *headsService
}

// slowWrite returns a write that waits for other nodes, and so is not ordered with the client's other writes.
func (co *configurator) slowWrite(raw []byte, carryOut func(context.Context) (any, *api.Error)) *write {
	w := newWrite(raw)
	w.Slow = writeTimeout
	return w.begins(func(_ *stores.Store, done replica.Done) *api.Error {
		co.work.Go(func() {
			ctx, cancel := context.WithTimeout(co.ctx, writeTimeout)
			defer cancel()
			done(carryOut(ctx))
		})
		return nil
	})
}

// storeWrite decodes a change of stores.
func (co *configurator) storeWrite(r *request) (*write, *api.Error) {
	w := &configWrite{configurator: co, verb: r.subject.Verb, raw: r.msg.Data}
	if err := w.decode(r); err != nil {
		return nil, err
	}
	return co.slowWrite(w.raw, w.carryOut).of(w.asked), nil
}

// backupWrite decodes a report of a store's backups.
func (co *configurator) backupWrite(r *request) (*write, *api.Error) {
	var q api.BackupReportRequest
	store := r.subject.Name
	w := co.slowWrite(r.msg.Data, func(ctx context.Context) (any, *api.Error) {
		be := co.backend.Load()
		if id := be.Directory.ClusterID(); q.Cluster != "" && q.Cluster != id {
			return nil, api.ErrBadRequest.With("the backup is of cluster %.80q, and this is %s; report it to that one",
				q.Cluster, id)
		}
		return be.Config.ReportBackup(ctx, store, q)
	})
	err := api.Unmarshal(r.msg.Data, &q)
	return w.of(q), cmp.Or(checkNamed(r), err, q.Check())
}

// configWrite creates, changes or drops a store, or several.
type configWrite struct {
	*configurator
	verb  string
	raw   []byte // the request as it is forwarded
	txn   api.ConfigTxnRequest
	asked api.WriteRequest // txn, or the put or delete from which txn was built
}

func (w *configWrite) decode(r *request) *api.Error {
	if w.verb == "txn" {
		w.asked = &w.txn
		return w.decodeTxn(r)
	}
	change := api.StoreChange{Store: r.subject.Name}
	if err := checkNamed(r); err != nil {
		return err
	}
	var err *api.Error
	if w.verb == "put" {
		var q api.ConfigPutRequest
		w.asked = &q
		w.raw, err = decodeGuarded(r, &q, guards{&q.ExpectedVersion, &q.RequestID})
		w.txn.RequestID = q.RequestID
		change.Put, change.ExpectedVersion = &api.StorePut{Options: q.Options, SameAs: q.SameAs}, q.ExpectedVersion
	} else {
		var q api.ConfigDeleteRequest
		w.asked = &q
		w.raw, err = decodeGuarded(r, &q, guards{&q.ExpectedVersion, &q.RequestID})
		w.txn.RequestID = q.RequestID
		change.Delete, change.ExpectedVersion = true, q.ExpectedVersion
	}
	w.txn.Changes = []api.StoreChange{change}
	return err
}

// decodeGuarded is decodeExpecting for a request that may have an id. It turns that into a request key, as decodeTxn
// does. The key covers the whole request, since the events of the first try do not show what it has asked for.
func decodeGuarded[Q any](r *request, q *Q, g guards) ([]byte, *api.Error) {
	raw, err := decodeExpecting(r, r.msg.Data, q, g.expected)
	if err != nil {
		return raw, err
	}
	id, err := r.requestID(*g.requestID, form.IdempotencyKey(r.msg))
	switch {
	case id == "" || err != nil:
		return raw, err
	case r.forwarded:
		return raw, configsvc.CheckRequestKey(id)
	}
	*g.requestID = "" // so that an id in the payload and one in the header give the same fingerprint
	*g.requestID = r.asker.RequestKey(fingerprint(r, id, q))
	raw, failed := api.Marshal(q)
	return raw, api.AsError(failed)
}

// fingerprint returns an id that only a repetition of the decoded request with the same key has.
func fingerprint[Q any](r *request, key string, q *Q) string {
	encoded, _ := api.Marshal(q) // it was decoded from JSON
	sum := sha256.Sum256(fmt.Appendf(encoded, "%q %q %q", key, r.subject.Verb, r.subject.Name))
	return hex.EncodeToString(sum[:16])
}

// checkNamed refuses a request whose subject lacks a valid store name.
func checkNamed(r *request) *api.Error {
	if r.subject.Name == "" {
		return api.ErrBadName.With("the store name is missing; put it after the verb: %s.<store>", r.asked)
	}
	return api.CheckStoreName(r.subject.Name)
}

// decodeTxn refuses a transaction that includes a store that the asker may not change. It gives any other
// transaction a request key, so that a retry is recognized at any node.
func (w *configWrite) decodeTxn(r *request) *api.Error {
	if err := r.checkNoName(); err != nil {
		return err
	}
	if err := api.Unmarshal(w.raw, &w.txn); err != nil {
		return err
	}
	key := w.txn.RequestID
	if r.forwarded { // the forwarding node has already turned the request id into a key
		w.txn.RequestID = configsvc.RequestID(key)
	}
	if err := w.txn.Check(); err != nil {
		return err
	}
	if r.forwarded && key != "" {
		w.txn.RequestID = key
		return nil
	}
	for _, c := range w.txn.Changes {
		alone := api.Subject{Store: api.ConfigStore, Class: api.ClassWrite, Verb: "put", Name: c.Store}
		if c.Delete {
			alone.Verb = "delete"
		}
		if err := r.asker.Authorize(alone); err != nil {
			return err
		}
	}
	w.txn.RequestID = r.asker.RequestKey(cmp.Or(r.ownID(key, form.ConfigRequestID(r.msg)), nuid.Next()))
	if w.txn.RequestID == key {
		return nil
	}
	var err error
	w.raw, err = api.Marshal(&w.txn)
	return api.AsError(err)
}

func (w *configWrite) carryOut(ctx context.Context) (any, *api.Error) {
	res, err := w.writeConfig(ctx, w.txn.RequestID, w.txn.Changes)
	if err != nil {
		return nil, err
	}
	leaders, late := w.followed(ctx, res)
	if w.verb == "txn" {
		if late != nil {
			return nil, late.With("the transaction is written (position %d), and not every node has followed yet: %s",
				res.Position, late.Description)
		}
		return &api.ConfigTxnResponse{
			Type:      api.TypeConfigTxn,
			RequestID: configsvc.RequestID(w.txn.RequestID),
			Position:  res.Position,
			Changes:   res.Changes,
		}, nil
	}
	if late != nil {
		return nil, late
	}
	c := res.Changes[0]
	answer := &api.ConfigPutResponse{
		Type: api.TypeConfigPut, Store: c.Store, Version: c.Version, Incarnation: c.Incarnation,
		Created: c.Kind == configsvc.Created, Deleted: c.Kind == configsvc.Deleted, Leader: leaders[0],
	}
	if answer.Deleted {
		answer.Type = api.TypeConfigDelete
	}
	return answer, nil
}

// writeConfig changes the configuration. This node must lead the store config.
func (co *configurator) writeConfig(
	ctx context.Context, id string, changes []api.StoreChange,
) (*configsvc.Result, *api.Error) {
	be := co.backend.Load()
	needs := false // whether the change needs roster level 1, at which store records list their replicas' nodes
	for _, c := range changes {
		if c.Put != nil && c.Put.Options != nil && (c.Put.Options.Replicas > 0 || c.Put.Options.Nodes != "") {
			needs = true
			why, lost := co.noMajority(c.Store)
			if old, _ := be.Config.Record(c.Store); lost &&
				(old.Options.Nodes != c.Put.Options.Nodes || old.Options.Replicas != c.Put.Options.Replicas) {
				return nil, api.ErrBadRequest.With("nothing was written: store %s cannot be moved, because %s",
					c.Store, why)
			}
		}
	}
	if needs {
		if err := be.Config.RaiseLevel(ctx); err != nil {
			return nil, err
		}
	}
	return be.Config.Write(ctx, id, changes)
}
