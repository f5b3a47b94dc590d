package natsbus

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores"
)

// knows reports whether the store exists. If this node's copy of the configuration lacks the store, the
// copy is brought up to date first.
func (n *node) knows(ctx context.Context, store string) (bool, *api.Error) {
	be := n.backend.Load()
	if store == api.ConfigStore || be.Config.Has(store) {
		return true, nil
	}
	if err := be.Config.Catchup(ctx, api.ReadOptions{}); err != nil {
		return false, err.With("whether store %s exists cannot be determined now: %s", store, err.Description)
	}
	return be.Config.Has(store), nil
}

func (n *node) storeNotFound(store string) *api.Error {
	return api.ErrStoreNotFound.With("there is no store %q; create it: nats req %s ''",
		store, n.subjects.Write(api.ConfigStore, "put", store))
}

// checkStoreOf checks the store's name in es.cluster.write.<verb>.<store>, which may be config.
func (n *node) checkStoreOf(verb, store string) *api.Error {
	switch store {
	case "":
		return api.ErrBadName.With("the store name is missing; put it after the verb: %s.<store>",
			n.subjects.Write(api.ClusterStore, verb, ""))
	case api.ConfigStore:
		return nil
	}
	return api.CheckStoreName(store)
}

// store returns the open store. It waits for one that was created a moment ago.
func (n *node) store(ctx context.Context, name string) (*stores.Store, *api.Error) {
	if err := n.admitRead(ctx, name); err != nil {
		return nil, err
	}
	be := n.backend.Load()
	if s, ok := be.Stores.Get(name); ok {
		return s, nil
	}
	known, aerr := n.knows(ctx, name)
	if aerr != nil {
		return nil, aerr
	}
	if !known {
		return nil, n.storeNotFound(name)
	}
	s, err := be.Stores.Wait(ctx, name, 0)
	switch {
	case err == nil:
		return s, nil
	case errors.Is(err, stores.ErrElsewhere):
		return nil, api.ErrReplicaDamaged.With("node %s has no replica of store %s; ask again to reach another node",
			n.name, name)
	case errors.Is(err, context.DeadlineExceeded):
		return nil, api.ErrNotReady.With("store %s is not open on node %s yet; retry shortly", name, n.name)
	}
	return nil, api.ErrReplicaDamaged.With("node %s cannot open its replica of store %s (%v); "+
		"ask again to reach another node", n.name, name, err)
}

// noMajority calls overview.Service.NoMajority. It is safe to call before the node serves.
func (n *node) noMajority(store string) (why string, lost bool) {
	if be := n.backend.Load(); be != nil && be.Overview != nil {
		return be.Overview.NoMajority(store)
	}
	return "", false
}

// home returns the name of the node at which the store will wake, or "" if it cannot.
func (n *node) home(store string) string { return n.backend.Load().Overview.Homes.Of(store) }

// explain adds the cause to an error that results from a store having no majority. The error code does not change.
func (n *node) explain(store string, err *api.Error) *api.Error {
	if !errors.Is(err, api.ErrNoLeader) && !errors.Is(err, api.ErrReplicaDamaged) {
		return err
	}
	if why, _ := n.noMajority(store); why != "" {
		what := strings.TrimSuffix(strings.TrimSuffix(err.Description, "; retry shortly"),
			"; ask again to reach another node")
		return err.With("%s. The store has no majority: %s", what, why)
	}
	return err
}

// storeNodes returns the server ids of the nodes that have the store, as far as this node knows.
func (n *node) storeNodes(store string) []string {
	if r, ok := n.backend.Load().Config.Record(store); ok {
		return r.Members
	}
	return n.backend.Load().Directory.Voters()
}

// others returns the server ids of the other members that are up.
func (n *node) others() (up []string) {
	members, _ := n.backend.Load().Directory.Nodes()
	for _, m := range members {
		if m.Up && m.ServerID != n.cfg.ServerID {
			up = append(up, m.ServerID)
		}
	}
	return up
}

// otherVoters is others without the readers, which may be far away.
func (n *node) otherVoters() []string {
	readers := n.backend.Load().Directory.Readers()
	return slices.DeleteFunc(n.others(), func(id string) bool { return slices.Contains(readers, id) })
}

// foreign returns the reason why no request may be carried out here, or "". The reason is that another
// cluster is connected to this one, so the same client's next request could go there.
func (n *node) foreign() string {
	if be := n.backend.Load(); be != nil && be.Directory != nil {
		return be.Directory.Foreign()
	}
	return ""
}

// mayPush refuses a subject to which the service may publish but the creators of subscriptions may not. It
// is called again before events are pushed, because a subscription may have been restored from a backup of
// a cluster with another prefix, or from an unknown source.
func (n *node) mayPush(store, subject string) *api.Error {
	if slices.ContainsFunc(n.server.Inboxes(), func(prefix string) bool { return strings.HasPrefix(subject, prefix) }) {
		return api.ErrBadRequest.With("deliver_subject %q is an inbox, where only the one who asked may be answered; "+
			"choose another", subject)
	}
	if err := api.CheckDeliverSubject(subject, n.cfg.Server.Prefix); err != nil {
		return err
	}
	if own := n.subjects.Push(store, ""); strings.HasPrefix(subject, n.subjects.Of("")) &&
		!strings.HasPrefix(subject, own) {
		return api.ErrBadRequest.With("deliver_subject %q is another store's; choose one under %s", subject, own)
	}
	return nil
}
