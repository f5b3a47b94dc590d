package replica

import (
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode/wal"
)

// Spec says which store to open.
type Spec struct {
	Name        string
	ID          uint64   // never reused; files are named by it, not by the store's name
	Incarnation uint64   // how many times a store with this name has been created
	Members     []string // server ids of the first replicas
	Wanted      []string // server ids that are to have a replica; if nil, Members
	Readers     []string // server ids that are to have a non-voting replica
	HadReaders  bool     // the store has or once had readers
	// Moved means that the placement has changed at some point, so a node without a replica copies one from
	// the others.
	Moved bool
	// Stayed has a bit for each of Members, lowest bit first, that is set if the member was in every placement.
	Stayed uint16
	SameAs []api.SameAs // events that the store shares with the stores that its backup came from
	Limits api.Limits
}

// Group identifies the store's Raft group.
func (s Spec) Group() wal.GroupID { return wal.GroupID{Store: s.ID, Incarnation: s.Incarnation} }

// Voters returns the server ids that are to have a voting replica.
func (s Spec) Voters() []string {
	if s.Wanted == nil {
		return s.Members
	}
	return s.Wanted
}

// Holders returns the server ids of all that are to have a replica.
func (s Spec) Holders() []string { return append(slices.Clip(s.Voters()), s.Readers...) }

// SamePlaces reports whether both specs put the replicas on the same servers.
func (s Spec) SamePlaces(o Spec) bool {
	return slices.Equal(s.Voters(), o.Voters()) && slices.Equal(s.Readers, o.Readers)
}

// Founds reports whether a replica on the server may start empty, as one of the store's first members. Any
// other replica has to be copied, because the server is new or has discarded an earlier replica.
func (s Spec) Founds(serverID string) bool {
	i := slices.Index(s.Members, serverID)
	return i >= 0 && (!s.Moved || s.Stayed&(1<<i) != 0)
}

// MayHaveLeft reports whether the store's leader may have removed the server's replica from the group.
func (s Spec) MayHaveLeft(serverID string) bool {
	return s.Moved || s.HadReaders && !slices.Contains(s.Members, serverID)
}
