package recovery

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
)

const surveyFormat = 1

// Survey is what one disk has. It goes to the other disks as a file.
type Survey struct {
	Format   int          `json:"format"`
	Disk     string       `json:"disk"` // server id
	Plan     cluster.Plan `json:"plan"`
	Stores   []Store      `json:"stores"`   // as the store config is here
	Replicas []Replica    `json:"replicas"` // by group
}

// Store is a store's record.
type Store struct {
	Name    string      `json:"name"`
	Group   wal.GroupID `json:"group"`
	Members []string    `json:"members"` // the first ones
}

// Replica is what the disk has of a group.
type Replica struct {
	Group    wal.GroupID      `json:"group"`
	Term     uint64           `json:"term"`            // the newest that it has heard of
	Last     raftnode.EntryID `json:"last"`            // the end of its log
	Before   raftnode.EntryID `json:"before,omitzero"` // see raftnode.ReplicaOnDisk
	Voters   []string         `json:"voters"`
	Learners []string         `json:"learners,omitempty"`
	Marked   string           `json:"marked,omitempty"` // why the node has set it aside as damaged
	Broken   string           `json:"broken,omitempty"` // why no node could open it
}

// sound reports whether a node would open the replica.
func (r *Replica) sound() bool { return r.Marked == "" && r.Broken == "" }

// better reports whether the log has more than the other's. An entry that only a recovery has given
// does not count: it may have been decided with an old survey, and nobody has gone on from there.
func (r *Replica) better(o *Replica) bool {
	end := func(r *Replica) raftnode.EntryID {
		if r.Before != (raftnode.EntryID{}) {
			return r.Before
		}
		return r.Last
	}
	return cmp.Or(end(r).Compare(end(o)), r.Last.Compare(o.Last)) > 0
}

func (r *Replica) equal(o *Replica) bool {
	return r.Group == o.Group && r.Term == o.Term && r.Last == o.Last && r.Before == o.Before && slices.Equal(r.Voters, o.Voters) && slices.Equal(r.Learners, o.Learners) &&
		(r.Marked == "") == (o.Marked == "") && (r.Broken == "") == (o.Broken == "")
}

// replica returns what the disk has of the group; nil: nothing.
func (s *Survey) replica(id wal.GroupID) *Replica {
	i, found := slices.BinarySearchFunc(s.Replicas, id, func(r Replica, id wal.GroupID) int { return compareGroups(r.Group, id) })
	if !found {
		return nil
	}
	return &s.Replicas[i]
}

func compareGroups(a, b wal.GroupID) int {
	return cmp.Or(cmp.Compare(a.Store, b.Store), cmp.Compare(a.Incarnation, b.Incarnation))
}

// Write writes the survey as ReadSurvey reads it.
func (s *Survey) Write(w io.Writer) error {
	e := json.NewEncoder(w)
	e.SetIndent("", " ")
	return e.Encode(s)
}

// ReadSurvey reads what Write has written.
func ReadSurvey(r io.Reader) (*Survey, error) {
	d := json.NewDecoder(r)
	s := new(Survey)
	err := d.Decode(s)
	if errors.Is(err, io.EOF) {
		return nil, errors.New("it is empty: the command that should have written it failed; see that command's output")
	}
	if err != nil || s.Disk == "" || s.Plan.Cluster == "" {
		return nil, fmt.Errorf("it is not a complete survey (%v): write it again with quorate recover --data DIR --survey", err)
	}
	if s.Format != surveyFormat {
		return nil, fmt.Errorf("it has format %d, and this release reads %d: use the same release of quorate on all disks", s.Format, surveyFormat)
	}
	slices.SortFunc(s.Replicas, func(a, b Replica) int { return compareGroups(a.Group, b.Group) })
	return s, nil
}
