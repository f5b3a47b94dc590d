package replica

import (
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode/wal"
)

// Spec says which store to open.
type Spec struct {
	Name        string
	ID          uint64   // unique forever; names files, never the store's name
	Incarnation uint64   // how often the name was created
	Members     []string // server ids of the first replicas
	Wanted      []string // server ids that are to have a replica; nil: Members
	Readers     []string // server ids that are to have one more, which never votes
	HadReaders  bool     // now or earlier
	// Moved says that the replicas were elsewhere once: whoever has none gets one from the others.
	Moved bool
	// Stayed has a bit for each of the Members, from the lowest, that was to have a replica all along.
	Stayed uint16
	SameAs []api.SameAs // what it has in common with the stores that its backup comes from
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

// Founds reports whether a replica on the server may begin with nothing, as one of the store's first
// members. Any other has to be copied: the server is new, or has forgotten a replica that has left.
func (s Spec) Founds(serverID string) bool {
	i := slices.Index(s.Members, serverID)
	return i >= 0 && (!s.Moved || s.Stayed&(1<<i) != 0)
}

// MayHaveLeft reports whether the store's leader may have taken the server's replica out.
func (s Spec) MayHaveLeft(serverID string) bool {
	return s.Moved || s.HadReaders && !slices.Contains(s.Members, serverID)
}
