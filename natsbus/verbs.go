package natsbus

import (
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/stores"
)

// verb describes how a node handles one kind of request. api.Verbs has its name and its roles, and
// api/retry.go decides whether a write may be sent twice. The zero value is a verb that does not exist.
type verb struct {
	// Exactly one of these four is set. read and unrouted send the reply themselves; write and submit only
	// decode the request.
	read     func(*reads, *request)
	unrouted func(*writes, *request) // a write that the client's node carries out
	write    writeDecoder
	submit   func(*request) (id string, _ api.StoreChange, _ *api.Error)

	traits trait
	work   int // most bytes that a read needs; 0 means pageWork
}

type writeDecoder func(*writes, *request, *route.Route) (*write, *api.Error)

type trait uint16

const (
	passive       trait = 1 << iota // polled by monitoring, so it does not keep a store awake
	atLeader                        // it reports what is in flight, which only the leader knows
	readsEvents                     // it counts as read activity, unlike browsing a store in the console
	appends                         // it is counted as an append, and is small once it is checked
	fetchesEvents                   // it may wait for a long time, like a read
	settles                         // an ack or a nack; they come in bursts, which the subscription bounds
	ofConsumer                      // it concerns the subscriptions of several stores, and its budget is its user's
	audited                         // it has effects outside the store; requests of admins are audited anyway
	overwrites                      // a repetition undoes what has come in between
)

func (v verb) has(t trait) bool { return v.traits&t != 0 }

func (v verb) with(t trait) verb {
	v.traits |= t
	return v
}

func (v verb) needs(bytes int) verb {
	v.work = bytes
	return v
}

type verbKey struct{ scope, class, verb string }

// verbOf returns the entry of verbs for a parsed subject.
func verbOf(s api.Subject) verb {
	scope := s.Store
	if scope != api.ConfigStore && scope != api.ClusterStore {
		scope = api.ScopeStore
	}
	return verbs[verbKey{scope, s.Class, s.Verb}]
}

// verbs has one row for each of api.Verbs. init fills it, because some handlers lead back to verbOf.
var verbs map[verbKey]verb

func init() {
	const (
		store, config, cluster = api.ScopeStore, api.ConfigStore, api.ClusterStore
		r, w, submit           = api.ClassRead, api.ClassWrite, api.ClassSubmit

		longList = 32 << 20
		asksAll  = 1 << 20 // for a read that has a small reply, but waits for other nodes while it runs
	)
	type open = stores.Store
	readAll := plainRead((*open).ReadAll, func(q *api.ReadAllRequest) *int { return &q.WaitMS }).with(readsEvents)
	changesStores, changesUsers := configures((*configurator).storeWrite), configures((*configurator).userWrite)
	changesMembers := configures((*configurator).memberWrite)

	verbs = map[verbKey]verb{
		{store, w, "append"}:   appendWrite(oneAppend),
		{store, w, "appends"}:  appendWrite(severalAppends),
		{store, w, "snapshot"}: namedWrite((*open).PutSnapshot, noteSnapshotVersion).with(overwrites),
		{store, w, "snapshot_delete"}: guardedWrite((*open).DeleteSnapshots,
			func(q *api.SnapshotDeleteRequest) guards { return guards{requestID: &q.RequestID} }),
		{store, w, "delete"}: guardedWrite((*open).DeleteStream, func(q *api.DeleteStreamRequest) guards {
			return guards{&q.ExpectedVersion, &q.RequestID}
		}),
		{store, w, "erase"}: guardedWrite((*open).EraseStream, func(q *api.EraseRequest) guards {
			return guards{expected: &q.ExpectedVersion}
		}),
		{store, w, "truncate"}: guardedWrite((*open).TruncateStream, func(q *api.TruncateStreamRequest) guards {
			return guards{expected: &q.ExpectedVersion}
		}),
		{store, w, "metadata"}: guardedWrite((*open).PutStreamMetadata,
			func(q *api.StreamMetadataRequest) guards { return guards{&q.ExpectedVersion, &q.RequestID} }),
		{store, w, "restore"}:    changeWrite((*request).checkNoName, restore, nil),
		{store, w, "erased_ack"}: changeWrite(nil, (*open).AckErased, nil),
		{store, w, "view"}:       changeWrite(nil, (*open).ReportView, nil),

		{store, w, "subscription.create"}: namedWrite((*open).CreateSubscription,
			completeSubscription).with(audited | overwrites),
		{store, w, "subscription.update"}: namedWrite((*open).UpdateSubscription,
			checkSubscriptionUpdate).with(audited | overwrites),
		{store, w, "subscription.fetch"}: {write: decodeFetch, traits: fetchesEvents},
		{store, w, "subscription.ack"}:   orPushAck(namedWrite((*open).AckSubscription, nil)).with(settles),
		{store, w, "subscription.nack"}:  namedWrite((*open).NackSubscription, nil).with(settles),
		{store, w, "subscription.replay"}: guardedWrite((*open).ReplaySubscription,
			func(q *api.SubscriptionReplayRequest) guards { return guards{requestID: &q.RequestID} }).with(audited),
		{store, w, "subscription.drop"}: guardedWrite((*open).DropParked,
			func(q *api.SubscriptionDropRequest) guards { return guards{requestID: &q.RequestID} }),
		{store, w, "subscription.delete"}: guardedWrite((*open).DeleteSubscription,
			func(q *api.SubscriptionDeleteRequest) guards { return guards{requestID: &q.RequestID} }),

		{store, r, "stream"}: namedRead((*open).ReadStream, func(q *api.ReadStreamRequest) *int {
			return &q.WaitMS
		}).with(readsEvents),
		{store, r, "all"}:           readAll,
		{store, r, "query"}:         readAll,
		{store, r, "event"}:         plainRead((*open).Event, nil),
		{store, r, "search"}:        plainRead((*open).Search, nil).needs(api.MaxSearchBytes + pageWork),
		{store, r, "types"}:         plainRead((*open).Types, nil),
		{store, r, "streams"}:       plainRead((*open).Streams, nil).needs(longList),
		{store, r, "metadata"}:      namedRead((*open).StreamState, nil),
		{store, r, "snapshot"}:      namedRead((*open).Snapshot, nil).with(readsEvents),
		{store, r, "snapshots"}:     namedRead((*open).Snapshots, nil),
		{store, r, "subscription"}:  namedRead((*open).Subscription, nil).with(passive | atLeader),
		{store, r, "subscriptions"}: {read: (*reads).listSubscriptions, traits: passive | atLeader, work: longList},
		{store, r, "parked"}:        namedRead((*open).Parked, nil).with(passive),
		{store, r, "deliveries"}:    namedRead((*open).Deliveries, nil).with(passive | atLeader),
		{store, r, "outcomes"}:      plainRead((*open).Outcomes, nil).with(passive | atLeader),
		{store, r, "backup"}:        plainRead((*open).BackupEvents, nil),
		{store, r, "backup_keys"}:   plainRead((*open).BackupKeys, nil),
		{store, r, "erased"}:        {read: (*reads).readErased, traits: passive, work: asksAll},
		{store, r, "info"}:          {read: (*reads).readInfo, traits: passive},

		{config, w, "put"}:         changesStores,
		{config, w, "delete"}:      changesStores,
		{config, w, "txn"}:         changesStores,
		{config, w, "backup"}:      configures((*configurator).backupWrite),
		{config, w, "user_put"}:    changesUsers,
		{config, w, "user_delete"}: changesUsers,
		{config, w, "auth"}:        changesUsers,
		{config, submit, "put"}:    {submit: submittedPut},
		{config, submit, "delete"}: {submit: submittedDelete},

		{config, w, "erase"}:      configures((*configurator).eraseWrite),
		{config, w, "erased_ack"}: configures((*configurator).erasedAckWrite),
		{config, r, "erased"}:     {read: (*reads).readStoreErased, work: asksAll},
		{config, r, "erasures"}:   {read: (*reads).readStoreErasures, work: asksAll},

		{config, w, "backup_job"}: configures((*configurator).backupJobWrite),
		{config, w, "restore"}:    configures((*configurator).restoreWrite),
		{config, r, "catalogue"}:  {read: (*reads).readCatalogue},

		{config, w, "follower"}:        configures((*configurator).followerWrite),
		{config, w, "follower_delete"}: configures((*configurator).followerDeleteWrite).with(audited),
		{config, r, "followers"}:       {read: (*reads).listFollowers, work: asksAll},

		{config, w, "schema_put"}:    configures((*configurator).schemaPutWrite).with(audited | overwrites),
		{config, w, "schema_delete"}: configures((*configurator).schemaDeleteWrite).with(audited),
		{config, r, "schemas"}:       {read: (*reads).readSchemas},

		{config, r, "get"}:        configRead((*configsvc.Service).Get, nil),
		{config, r, "list"}:       {read: (*reads).listStores, work: 2 * longList},
		{config, r, "history"}:    {read: (*reads).readHistory},
		{config, r, "backup"}:     configRead((*configsvc.Service).BackupStatus, nil),
		{config, r, "changes"}:    {read: (*reads).readChanges},
		{config, r, "submission"}: {read: (*reads).readSubmission},
		{config, r, "ticket"}:     {read: (*reads).issueTicket, traits: audited},
		{config, r, "users"}:      {read: (*reads).listUsers, work: longList},
		{config, r, "whoami"}:     {read: (*reads).readWhoami},

		{cluster, w, "transfer"}: {unrouted: func(ws *writes, r *request) { ws.leaderships.replyTransfer(r) }},
		{cluster, w, "verify"}:   {unrouted: (*writes).replyVerify},
		{cluster, w, "add"}:      changesMembers,
		{cluster, w, "replace"}:  changesMembers,
		{cluster, w, "remove"}:   changesMembers,
		{cluster, w, "drain"}:    changesMembers,
		{cluster, w, "undrain"}:  changesMembers,
		{cluster, w, "set"}:      changesMembers,
		{cluster, w, "balance"}:  changesMembers,

		{cluster, w, "finish_upgrade"}: configures((*configurator).finishUpgradeWrite),

		{cluster, w, "fetch"}: {unrouted: func(ws *writes, r *request) { ws.consumers.fetch(r) }, traits: ofConsumer},
		{cluster, w, "ack"}:   {unrouted: func(ws *writes, r *request) { ws.consumers.ack(r) }, traits: ofConsumer},
		{cluster, w, "nack"}:  {unrouted: func(ws *writes, r *request) { ws.consumers.nack(r) }, traits: ofConsumer},

		{cluster, r, "info"}:    clusterRead((*reads).clusterInfo),
		{cluster, r, "leaders"}: clusterRead((*reads).readLeaders).needs(longList),
		{cluster, r, "activity"}: clusterRead(func(rs *reads, _ context.Context, r *request, q api.ActivityRequest) {
			rs.readActivity(r, q)
		}).needs(asksAll),
		{cluster, r, "heads"}:  clusterRead((*reads).readHeads),
		{cluster, r, "alerts"}: clusterRead((*reads).readAlerts),
		{cluster, r, "usage"}:  clusterRead(readUsage).needs(longList),
		{cluster, r, "health"}: clusterRead((*reads).readHealth),
	}
}
