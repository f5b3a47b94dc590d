package api

import (
	"slices"
	"strings"
)

// Verb describes one kind of request that a node answers.
type Verb struct {
	Scope string // ScopeStore for every store, or ConfigStore or ClusterStore
	Class string // ClassWrite, ClassRead or ClassSubmit
	Verb  string
	Name  string // placeholder after the verb, as subjects.md writes it; empty if there is none
	Reply string // type of the reply
	Roles Roles  // roles that may send the request, besides cluster admins
}

// ScopeStore stands for any store's name.
const ScopeStore = "<store>"

// Verbs lists every request of this version. The server answers these and refuses all others. subjects.md
// describes them, and a test checks that the two agree. A verb without roles is for cluster admins only.
var Verbs = []Verb{
	{ScopeStore, ClassWrite, "append", "<stream>", TypeAppend, "WA"},
	{ScopeStore, ClassWrite, "append", "", TypeAppend, "WA"},
	{ScopeStore, ClassWrite, "appends", "", TypeAppends, "WA"},
	{ScopeStore, ClassWrite, "snapshot", "<stream>", TypeSnapshotPut, "WA"},
	{ScopeStore, ClassWrite, "snapshot_delete", "<stream>", TypeSnapshotDelete, "WA"},
	{ScopeStore, ClassWrite, "restore", "", TypeRestore, "A"},
	{ScopeStore, ClassRead, "backup", "", TypeBackup, "BA"},
	{ScopeStore, ClassRead, "backup_keys", "", TypeBackupKeys, "BA"},
	{ScopeStore, ClassWrite, "delete", "<stream>", TypeStreamState, "A"},
	{ScopeStore, ClassWrite, "erase", "<stream>", TypeErase, "A"},
	{ScopeStore, ClassWrite, "erased_ack", "<name>", TypeErasedAck, "WCA"},
	{ScopeStore, ClassRead, "erased", "", TypeErased, "RWCBA"},
	{ScopeStore, ClassWrite, "truncate", "<stream>", TypeStreamState, "A"},
	{ScopeStore, ClassWrite, "metadata", "<stream>", TypeStreamState, "A"},
	{ScopeStore, ClassRead, "stream", "<stream>", TypeRead, "RWA"},
	{ScopeStore, ClassRead, "snapshot", "<stream>", TypeSnapshot, "RWA"},
	{ScopeStore, ClassRead, "snapshots", "<stream>", TypeSnapshots, "RWA"},
	{ScopeStore, ClassRead, "metadata", "<stream>", TypeStreamState, "RWA"},
	{ScopeStore, ClassRead, "all", "", TypeRead, "RWA"},
	{ScopeStore, ClassRead, "query", "", TypeRead, "RWA"},
	{ScopeStore, ClassRead, "event", "", TypeRead, "RWA"},
	{ScopeStore, ClassRead, "search", "", TypeSearch, "RWA"},
	{ScopeStore, ClassRead, "types", "", TypeTypes, "RWA"},
	{ScopeStore, ClassRead, "streams", "", TypeStreams, "RWA"},
	{ScopeStore, ClassRead, "info", "", TypeStoreInfo, "RWCBA"},
	{ScopeStore, ClassWrite, "subscription.create", "<name>", TypeSubscriptionCreate, "WA"},
	{ScopeStore, ClassWrite, "subscription.update", "<name>", TypeSubscriptionUpdate, "WA"},
	{ScopeStore, ClassWrite, "subscription.fetch", "<name>", TypeSubscriptionFetch, "WCA"},
	{ScopeStore, ClassWrite, "subscription.ack", "<name>", TypeSubscriptionAck, "WCA"},
	{ScopeStore, ClassWrite, "subscription.nack", "<name>", TypeSubscriptionAck, "WCA"},
	{ScopeStore, ClassWrite, "subscription.replay", "<name>", TypeSubscriptionAck, "WA"},
	{ScopeStore, ClassWrite, "subscription.drop", "<name>", TypeSubscriptionAck, "A"},
	{ScopeStore, ClassWrite, "subscription.delete", "<name>", TypeSubscriptionDelete, "A"},
	{ScopeStore, ClassWrite, "view", "<name>", TypeView, "WCA"},
	{ScopeStore, ClassRead, "subscriptions", "", TypeSubscriptions, "RWBA"},
	{ScopeStore, ClassRead, "subscription", "<name>", TypeSubscription, "RWCA"},
	{ScopeStore, ClassRead, "parked", "<name>", TypeParked, "RWCA"},
	{ScopeStore, ClassRead, "deliveries", "<name>", TypeDeliveries, "RWCA"},
	{ScopeStore, ClassRead, "outcomes", "", TypeDeliveries, "RWA"},
	{ConfigStore, ClassWrite, "put", "<store>", TypeConfigPut, "P"},
	{ConfigStore, ClassWrite, "delete", "<store>", TypeConfigDelete, "P"},
	{ConfigStore, ClassWrite, "txn", "", TypeConfigTxn, "P"},
	{ConfigStore, ClassSubmit, "put", "<store>", TypeSubmission, "P"},
	{ConfigStore, ClassSubmit, "delete", "<store>", TypeSubmission, "P"},
	{ConfigStore, ClassRead, "get", "<store>", TypeConfigGet, "RWCBAPM"},
	{ConfigStore, ClassRead, "list", "", TypeConfigList, Everybody},
	{ConfigStore, ClassRead, "history", "<store>", TypeConfigHistory, "RWCBAPM"},
	{ConfigStore, ClassRead, "changes", "", TypeConfigChanges, Everybody},
	{ConfigStore, ClassRead, "submission", "<id>", TypeSubmission, "PM"},
	{ConfigStore, ClassWrite, "backup", "<store>", TypeBackupStatus, "BA"},
	{ConfigStore, ClassRead, "backup", "<store>", TypeBackupStatus, "RWCBAM"},
	{ConfigStore, ClassWrite, "backup_job", "", TypeBackupJob, "BA"},
	{ConfigStore, ClassRead, "catalogue", "", TypeCatalogue, "B"},
	{ConfigStore, ClassWrite, "restore", "", TypeConfigRestore, ""},
	{ConfigStore, ClassWrite, "erase", "<store>", TypeStoreErase, "P"},
	{ConfigStore, ClassWrite, "erased_ack", "<store>", TypeStoreErasedAck, "WCA"},
	{ConfigStore, ClassRead, "erased", "<store>", TypeStoreErased, "RWCBAPM"},
	{ConfigStore, ClassRead, "erasures", "", TypeStoreErasures, Everybody},
	{ConfigStore, ClassWrite, "follower", "<name>", TypeFollower, "WCA"},
	{ConfigStore, ClassWrite, "follower_delete", "<name>", TypeFollower, "WCA"},
	{ConfigStore, ClassRead, "followers", "", TypeFollowers, Everybody},
	{ConfigStore, ClassWrite, "schema_put", "<name>", TypeSchema, "P"},
	{ConfigStore, ClassWrite, "schema_delete", "<name>", TypeSchema, "P"},
	{ConfigStore, ClassRead, "schemas", "", TypeSchemas, Everybody},
	{ConfigStore, ClassWrite, "user_put", "<user>", TypeUser, ""},
	{ConfigStore, ClassWrite, "user_delete", "<user>", TypeUser, ""},
	{ConfigStore, ClassWrite, "auth", "", TypeAuth, ""},
	{ConfigStore, ClassRead, "users", "", TypeUsers, ""},
	{ConfigStore, ClassRead, "whoami", "", TypeWhoami, Everybody},
	{ConfigStore, ClassRead, "ticket", "", TypeTicket, Everybody},
	{ClusterStore, ClassRead, "info", "", TypeClusterInfo, "M"},
	{ClusterStore, ClassRead, "leaders", "", TypeLeaders, "M"},
	{ClusterStore, ClassRead, "health", "", TypeHealth, "M"},
	{ClusterStore, ClassWrite, "transfer", "<store>", TypeTransfer, ""},
	{ClusterStore, ClassWrite, "verify", "<store>", TypeVerify, ""},
	{ClusterStore, ClassWrite, "add", "<node>", TypeMember, ""},
	{ClusterStore, ClassWrite, "replace", "<node>", TypeMember, ""},
	{ClusterStore, ClassWrite, "remove", "<node>", TypeMember, ""},
	{ClusterStore, ClassWrite, "drain", "<node>", TypeMember, ""},
	{ClusterStore, ClassWrite, "undrain", "<node>", TypeMember, ""},
	{ClusterStore, ClassWrite, "set", "", TypeMember, ""},
	{ClusterStore, ClassWrite, "balance", "", TypeBalance, ""},
	{ClusterStore, ClassWrite, "finish_upgrade", "", TypeMember, ""},
	{ClusterStore, ClassRead, "alerts", "", TypeAlerts, "M"},
	{ClusterStore, ClassRead, "usage", "", TypeUsage, Everybody},
	{ClusterStore, ClassRead, "activity", "", TypeActivity, Everybody},
	{ClusterStore, ClassRead, "heads", "", TypeHeads, Everybody},
	{ClusterStore, ClassWrite, "fetch", "<name>", TypeFetch, Everybody},
	{ClusterStore, ClassWrite, "ack", "<name>", TypeAck, Everybody},
	{ClusterStore, ClassWrite, "nack", "<name>", TypeAck, Everybody},
}

// Published lists every kind of subject that the cluster publishes on, without the prefix.
var Published = []string{
	"<store>.event.<stream>", "<store>.cloudevent.<stream>",
	"<store>.push.<name>", "config.event.<store>", "cluster.event.leader.<store>", "cluster.event.leadership.<store>",
	"cluster.event.alert.<kind>", "cluster.event.member.<node>",
}

// Subject returns the verb's subject without the prefix, as subjects.md writes it.
func (v Verb) Subject() string {
	return strings.TrimSuffix(v.Scope+"."+v.Class+"."+v.Verb+"."+v.Name, ".")
}

type verbKey struct{ scope, class, verb string }

// verbOf indexes Verbs by scope, class and verb. If a verb is listed both with and without a name, the first
// entry wins.
var verbOf = func() map[verbKey]Verb {
	of := make(map[verbKey]Verb, len(Verbs))
	for _, v := range Verbs {
		if key := (verbKey{v.Scope, v.Class, v.Verb}); of[key].Verb == "" {
			of[key] = v
		}
	}
	return of
}()

// FindVerb returns the verb of a parsed subject.
func FindVerb(s Subject) (Verb, bool) {
	v, known := verbOf[verbKey{scopeOf(s.Store), s.Class, s.Verb}]
	return v, known
}

// UnknownVerb returns the error for a subject with an unknown verb. The error lists the known verbs.
func UnknownVerb(s Subject) *Error {
	var known []string
	for _, v := range Verbs {
		if v.Scope == scopeOf(s.Store) && v.Class == s.Class && !slices.Contains(known, v.Verb) {
			known = append(known, v.Verb)
		}
	}
	if len(known) == 0 {
		return ErrUnknownVerb.With("%s.%s.%s is not a verb of this version; %s has no requests of the class %s",
			s.Store, s.Class, s.Verb, s.Store, s.Class)
	}
	return ErrUnknownVerb.With("%s.%s.%s is not a verb of this version; %s knows: %s",
		s.Store, s.Class, s.Verb, s.Class, strings.Join(known, ", "))
}

func scopeOf(store string) string {
	if store == ConfigStore || store == ClusterStore {
		return store
	}
	return ScopeStore
}
