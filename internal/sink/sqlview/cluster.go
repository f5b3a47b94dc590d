package sqlview

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// knownCluster caches the cluster's id. It is valid while the connection's count of reconnects is unchanged.
type knownCluster struct {
	id, origin string
	reconnects uint64
}

// inOwnCluster reports whether the client is connected to the cluster that the view's record names. Names,
// incarnations and positions cannot distinguish clusters, since every cluster counts from 1.
func (s *session) inOwnCluster(ctx context.Context) (bool, error) {
	if n := s.Client.Conn().Stats().Reconnects; s.cluster.id == "" || s.cluster.reconnects != n {
		ctx, cancel := context.WithTimeout(ctx, askFor)
		defer cancel()
		who, err := s.Client.Whoami(ctx)
		if err != nil {
			return false, sink.Temporary(fmt.Errorf("find out which cluster this is: %w", err))
		}
		s.cluster = knownCluster{who.Cluster, who.Origin, n}
	}
	return s.cluster.id == s.record.Cluster, nil
}

// takeCluster binds the record to the cluster that inOwnCluster has found. What the view has concluded about the stores
// of the previous one no longer holds.
func (s *session) takeCluster(ctx context.Context) error {
	err := s.db.transact(ctx, func() error { return s.lease().renew(ctx, s.record) }, func() error {
		return s.db.exec(ctx, `update quorate.views set cluster = $2 where id = $1`, s.record.ID, s.cluster.id)
	}, func() error {
		if !s.upgraded {
			return nil
		}
		return s.db.exec(ctx, `update quorate.views set outdated = null where id = $1`, s.record.ID)
	})
	if err == nil {
		s.record.Cluster = s.cluster.id
	}
	return err
}

// checkCluster fails unless the client is connected to the cluster that the view's record names.
func (s *session) checkCluster(ctx context.Context) error {
	switch own, err := s.inOwnCluster(ctx); {
	case own || err != nil:
		return err
	case s.rebuilds:
		return recreatedStore(s.Store)
	}
	return otherCluster(fmt.Sprintf("view %s has events of another cluster than this one (%s), so it applies none; "+
		"check --server, and if this cluster is the right one, use quorate view rebuild", s.Name, s.cluster.id))
}

// otherCluster is the error of a view whose tables are from another cluster than the connected one.
type otherCluster string

func (e otherCluster) Error() string { return string(e) }

// followCluster binds the record to the connected cluster if the view has read nothing yet, or if the store
// is a copy of the one that the view has read. Otherwise the record is unchanged.
func (o *oneStore) followCluster(ctx context.Context) error {
	own, err := o.inOwnCluster(ctx)
	if own || err != nil || o.record.Position > 0 && !o.isCopy(ctx) {
		return err
	}
	return o.takeCluster(ctx)
}

// isCopy reports whether the store has the view's last event. If that event is gone, the store must
// have been restored from a backup that reaches the checkpoint.
func (o *oneStore) isCopy(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, askFor)
	defer cancel()
	r := o.record
	if r.EventPosition > 0 {
		for e, err := range o.store.ReadAll(ctx, client.ReadOptions{From: r.EventPosition - 1, Limit: 1}) {
			if err != nil || e.Position == r.EventPosition {
				return err == nil && e.ID == r.EventID
			}
		}
	}
	return o.isRestored(ctx, r.Position)
}

// isRestored reports whether the store comes from a backup of the view's incarnation that reaches the
// position.
func (o *oneStore) isRestored(ctx context.Context, position uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, askFor)
	defer cancel()
	store, err := o.Client.StoreRecord(ctx, o.Store)
	return err == nil && slices.ContainsFunc(store.SameAs, func(s api.SameAs) bool {
		return s.Incarnation == o.record.Incarnation && s.Position >= position && s.MayName(o.record.Cluster, o.Store)
	})
}

// mayErase fails if the erasures belong to an unrelated store in another cluster. A copy is accepted even if
// it is older than the tables, since it has the same streams.
func (o *oneStore) mayErase(ctx context.Context) error {
	if err := o.followCluster(ctx); err != nil || o.record.Cluster == "" { // Data of 0.3.0
		return err
	}
	if err := o.checkCluster(ctx); err != nil && !o.isRestored(ctx, 0) {
		return err
	}
	return nil
}

// enterCluster checks, before events are applied, that the client is connected to the view's cluster.
func (o *oneStore) enterCluster(ctx context.Context) error {
	if err := o.followCluster(ctx); err != nil {
		return err
	}
	if o.record.Cluster == "" { // Data of 0.3.0
		return o.takeCluster(ctx)
	}
	return o.checkCluster(ctx)
}

// enterCluster binds a view that has read nothing yet to the connected cluster. Any other view must be
// connected to its own cluster, because checking whether the stores are copies would wake them all.
func (m *manyStores) enterCluster(ctx context.Context, empty bool) error {
	if own, err := m.inOwnCluster(ctx); own || err != nil {
		return err
	} else if empty {
		return m.takeCluster(ctx)
	}
	return m.checkCluster(ctx)
}

// mayBeInSuccessor reports whether the cluster that inOwnCluster has found, or one of the view's stores there, was
// restored from a backup. Whose backup it was is not always known.
func (s *session) mayBeInSuccessor(ctx context.Context) bool {
	if s.cluster.origin != "" {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	stores, _ := s.Client.Stores(ctx) // the view stops either way, and its next start asks again
	return slices.ContainsFunc(stores, func(r api.StoreRecord) bool {
		return len(r.SameAs) > 0 && api.MatchStore(s.Store, r.Store)
	})
}

// isErasedInSuccessor reports whether the view's store, or a later one of its name, is erased in a cluster that was
// restored as a whole from the view's. A store that was created there in order to erase it may have any incarnation.
func (o *oneStore) isErasedInSuccessor(ctx context.Context) bool {
	if o.cluster.origin == "" || o.cluster.origin != o.record.Cluster {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, askFor)
	defer cancel()
	proof, err := o.Client.StoreErased(ctx, o.Store, api.StoreErasedRequest{ListOnly: true})
	if err != nil || proof.Erasure.Incarnation >= o.record.Incarnation {
		return err == nil
	}
	// The record of an earlier store that was erased in the view's cluster is restored with one time for all changes.
	history, err := o.Client.StoreHistory(ctx, o.Store, api.ConfigHistoryRequest{})
	return err == nil && slices.ContainsFunc(history.Changes, func(c api.ConfigEvent) bool {
		return c.Incarnation == proof.Erasure.Incarnation && c.Time.Before(proof.Erasure.Time)
	})
}

// stopInSuccessor is for a view that cannot continue in a restored cluster, while its tables stay in use. Proofs must
// list it.
func (m *manyStores) stopInSuccessor(ctx context.Context, why error) error {
	if m.Report {
		ctx, cancel := context.WithTimeout(ctx, m.Timeout)
		defer cancel()
		report := api.FollowerReport{Resumes: true, FollowerSpec: m.followerSpec()}
		_, err := m.Client.ReportFollower(ctx, m.Name, report)
		m.Monitor.Reported(err)
	}
	return outdatedStore(why.Error())
}

// markOutdated keeps quorate.wait_for from taking the store's positions for those of the tables. A mark that is due to
// another cluster holds for all stores, and only until the view is in its own again: the other may be a mere copy.
func (s *session) markOutdated(ctx context.Context) error {
	if s.cluster.id != "" && s.record.Cluster != "" && s.cluster.id != s.record.Cluster {
		return s.db.exec(ctx, `update quorate.views set outdated = '{}' where id = $1`, s.record.ID)
	}
	return s.db.exec(ctx, `update quorate.views set outdated = array[incarnation, position] where id = $1`, s.record.ID)
}

// unmarkOutdated removes a mark that is due to another cluster.
func (s *session) unmarkOutdated(ctx context.Context) error {
	if !s.upgraded {
		return nil
	}
	return s.db.exec(ctx, `update quorate.views set outdated = null where id = $1 and outdated = '{}'`, s.record.ID)
}

// Destination identifies the database to the cluster, which tells views of one name apart by it. A physical copy
// differs only in its address. That is the one in the URL, so it stays the same through a failover to a standby.
func (d *Database) Destination(ctx context.Context) (id string, err error) {
	err = d.with(ctx, func(db *conn) error {
		return db.transact(ctx, func() (err error) { id, err = destinationOf(ctx, db); return err })
	})
	return id, err
}

func destinationOf(ctx context.Context, db *conn) (id string, _ error) {
	var system bool
	err := db.QueryRow(ctx, `select 'PostgreSQL ' || current_database(), coalesce(has_function_privilege(to_regprocedure('pg_control_system()'), 'execute'), false)`).
		Scan(&id, &system)
	if err == nil && system {
		err = db.QueryRow(ctx, `select $1 || ' of server ' || system_identifier from pg_control_system()`, id).Scan(&id)
	}
	c := db.database.config
	address := fmt.Sprint(c.Host, ":", c.Port)
	for _, other := range c.Fallbacks {
		address = min(address, fmt.Sprint(other.Host, ":", other.Port))
	}
	id += " at " + address
	return strings.ToValidUTF8(id[:min(len(id), api.MaxDestination)], ""), err
}
