package fsm

import "github.com/quorate/quorate/api"

// A family is the keys that begin with the same byte. Its row in families says what backups,
// restores and erasures do with them. Any function may be nil.
type family struct {
	prefix byte

	// omitted reports whether a backup leaves the key out. If it is nil, a backup includes all keys.
	omitted func(key string) bool
	// extended reports whether the key or its value is unknown to release 0.2.0. If it is nil, 0.2.0 knows
	// all keys of the family.
	extended func(value []byte) bool
	// describe decodes a backup's key that has passed the check sound and is longer than the prefix. If it is
	// nil, the key's owner is OfStore.
	describe func(key string, value []byte) (KeyFacts, error)

	// A restore checks each key with the three functions below. Replicas of all releases must agree on the
	// results of admit and fits, so a stricter check of an existing family belongs in sound.

	// sound is the leader's check before it proposes the page. If it is nil, all keys pass.
	sound func(key string, value []byte) bool
	// admit is each replica's check before it writes the page. If it is nil, all keys pass.
	admit func(a *applier, k *api.BackupKey) (refused *api.Error, err error)
	// fits is each replica's check in the last step, when all keys are written. If it is nil, no key passes.
	fits func(v *readTx, key string, sealed []byte) bool

	// dropStream drops the keys of a stream that is erased. It is required if keys hold a stream's
	// name, which must follow the prefix and end with the key or with a zero byte.
	dropStream func(a *applier, stream string) error
	// redact removes from values what they may reveal about the erased streams with these numbers.
	redact func(a *applier, streams map[uint64]bool) error
}

// families has a row for each kind of key. The layout of keys and values is documented at the
// constant of the prefix.
var families = []family{
	{
		prefix:     keyStream, // the state of a stream
		omitted:    isErasedTombstone,
		describe:   describeStream,
		sound:      soundStream,
		admit:      (*applier).admitStream,
		fits:       alwaysFits,
		dropStream: (*applier).dropStreamState,
	},
	{
		prefix:     keySnapshot, // a snapshot of an aggregate
		describe:   describeSnapshot,
		sound:      soundSnapshot,
		fits:       (*readTx).snapshotFits,
		dropStream: (*applier).dropSnapshots,
	},
	{
		prefix:   keySubscription, // the configuration of a subscription
		extended: extendedSubscription,
		describe: describeConfig,
		sound:    soundSubscription,
		fits:     (*readTx).subscriptionFits,
	},
	{
		prefix:   keyProgress, // the progress of a subscription
		describe: describeProgress,
		sound:    soundProgress,
		fits:     (*readTx).subscriptionFits,
	},
	{
		prefix:   keyParked, // an event that a subscription has parked
		describe: describeSetAside,
		sound:    soundParked,
		fits:     (*readTx).parkedFits,
		redact:   (*applier).dropReasons,
	},
	{
		prefix:   keyPostponed, // an event that a subscription has postponed
		extended: always[[]byte],
		describe: describeSetAside,
		fits:     (*readTx).postponedFits,
	},
	{
		prefix:   keyErasure, // an erasure; a restore keeps it as a note, see erasebackup.go
		extended: always[[]byte],
	},
	{
		prefix:  keyFollowed, // the last erasure that a subscription has acknowledged
		omitted: always[string],
	},
	{
		prefix:  keyOnce, // a change that had a request id
		omitted: always[string],
	},
	{
		prefix:  keyRestore, // the progress and the notes of a restore
		omitted: always[string],
		admit:   (*applier).admitNone,
		fits:    alwaysFits,
	},
}

// noFamily stands for the keys that this release does not know. A restore refuses them.
var noFamily family

func familyOf(key string) *family {
	for i := range families {
		if key != "" && key[0] == families[i].prefix {
			return &families[i]
		}
	}
	return &noFamily
}

func always[T string | []byte](T) bool { return true }

func alwaysFits(*readTx, string, []byte) bool { return true }
