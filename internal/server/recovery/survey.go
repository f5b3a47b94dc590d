package recovery

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
)

const surveyFormat = 2

// Survey describes the replicas on one disk. The operator copies it to the other machines as a file.
type Survey struct {
	Format   int          `json:"format"`
	Disk     string       `json:"disk"` // server id
	Plan     cluster.Plan `json:"plan"`
	Stores   []Store      `json:"stores"`          // according to this disk's replica of config
	Position uint64       `json:"position"`        // the position of the last event in that replica
	Replicas []Replica    `json:"replicas"`        // by group
	Moved    []Moved      `json:"moved,omitempty"` // for each group, the last replica that has moved away from the disk
	Gone     []string     `json:"gone,omitempty"`  // server ids of the disks that have left the cluster
}

// Moved is a replica in removed/ that other nodes had taken over.
type Moved struct {
	Group    wal.GroupID      `json:"group"`
	Folder   string           `json:"folder"`   // within the data directory
	Last     raftnode.EntryID `json:"last"`     // its last entry, which was committed
	Position uint64           `json:"position"` // the position of its last event
	// Written is when the last event was accepted, in Unix microseconds; 0 if it is unknown.
	Written int64 `json:"written,omitempty"`
	Damaged bool  `json:"damaged,omitempty"`
}

// beyond reports whether the moved replica has entries that a log with this end lacks. It is false for a
// shorter log of a later term: such a log results from a recovery, which has discarded those entries.
func (m *Moved) beyond(end raftnode.EntryID) bool { return m.Last.Compare(end) > 0 }

// maxClockSkew is how far the clocks of two leaders may differ without raising an alert.
const maxClockSkew = 10 * time.Second

// predates reports whether the moved replica ends clearly before an event that was accepted at the given
// time. Then it lacks that event, however far its log reaches.
//
// Data of 0.4.0: its recoveries ignore moved replicas, so their terms can be later than those of the
// history with which the store has continued.
func (m *Moved) predates(written int64) bool {
	return m.Written > 0 && written > m.Written+maxClockSkew.Microseconds()
}

// better reports whether a store should continue with m rather than with other. A damaged replica wins over a
// sound one only if it has more events.
func (m *Moved) better(other *Moved) bool {
	switch {
	case m.predates(other.Written) || other.predates(m.Written):
		return other.predates(m.Written)
	case m.Damaged && !other.Damaged:
		return m.beyond(other.Last) && m.Position > other.Position
	case other.Damaged && !m.Damaged:
		return !other.better(m)
	}
	return m.beyond(other.Last)
}

// Store is a store's record.
type Store struct {
	Name    string      `json:"name"`
	Group   wal.GroupID `json:"group"`
	Members []string    `json:"members"`         // the store's first members
	Moved   bool        `json:"moved,omitempty"` // its record has named other nodes at some time
	Left    []string    `json:"left,omitempty"`  // the first members that may have given their replicas up
}

// Replica describes the disk's replica of a Raft group.
type Replica struct {
	Group    wal.GroupID      `json:"group"`
	Term     uint64           `json:"term"`            // the latest term that the replica has seen
	Last     raftnode.EntryID `json:"last"`            // the end of its log
	Before   raftnode.EntryID `json:"before,omitzero"` // see raftnode.ReplicaOnDisk
	Voters   []string         `json:"voters"`
	Learners []string         `json:"learners,omitempty"`
	Marked   string           `json:"marked,omitempty"` // why the node has set it aside as damaged
	Broken   string           `json:"broken,omitempty"` // why no node could open it
	// Unmarked is set if an earlier recovery allowed the replica to open although it was set aside as
	// damaged.
	Unmarked bool `json:"unmarked,omitempty"`
	Suspect  bool `json:"suspect,omitempty"` // it is open although it may be damaged
	Joining  bool `json:"joining,omitempty"` // it was being copied to the disk
	// Partial is set if so little of the replica has been copied that its list of voters may be obsolete.
	Partial  bool   `json:"partial,omitempty"`
	WholeLog bool   `json:"whole_log,omitempty"` // its state can be rebuilt from its log
	Position uint64 `json:"position,omitempty"`  // the position of the last event in its state file
	Written  int64  `json:"written,omitempty"`   // when the last readable event in that file was accepted
}

// sound reports whether a node would open the replica.
func (r *Replica) sound() bool { return r.Marked == "" && r.Broken == "" }

// rebuildable reports whether the replica's state is or may be damaged, while its log has every entry.
func (r *Replica) rebuildable() bool { return r.WholeLog && (!r.sound() || r.Suspect) }

// better reports whether r's log is more up to date than o's. An entry that only a recovery has added does
// not count: it may result from an old survey, and no leader has appended to it.
func (r *Replica) better(o *Replica) bool {
	return cmp.Or(r.end().Compare(o.end()), r.Last.Compare(o.Last)) > 0
}

func (r *Replica) end() raftnode.EntryID { return cmp.Or(r.Before, r.Last) }

func (r *Replica) equal(o *Replica) bool {
	return r.Group == o.Group && r.Term == o.Term && r.Last == o.Last &&
		r.Before == o.Before && slices.Equal(r.Voters, o.Voters) && slices.Equal(r.Learners, o.Learners) &&
		(r.Marked == "") == (o.Marked == "") && (r.Broken == "") == (o.Broken == "")
}

// replica returns the disk's replica of the group, or nil.
func (s *Survey) replica(id wal.GroupID) *Replica {
	i, found := slices.BinarySearchFunc(s.Replicas, id, func(r Replica, id wal.GroupID) int {
		return compareGroups(r.Group, id)
	})
	if !found {
		return nil
	}
	return &s.Replicas[i]
}

// moved returns the disk's last replica of the group that has moved away, or nil.
func (s *Survey) moved(id wal.GroupID) *Moved {
	i, found := slices.BinarySearchFunc(s.Moved, id, func(m Moved, id wal.GroupID) int {
		return compareGroups(m.Group, id)
	})
	if !found {
		return nil
	}
	return &s.Moved[i]
}

func compareGroups(a, b wal.GroupID) int {
	return cmp.Or(cmp.Compare(a.Store, b.Store), cmp.Compare(a.Incarnation, b.Incarnation))
}

// Write encodes the survey as JSON.
func (s *Survey) Write(w io.Writer) error {
	e := json.NewEncoder(w)
	e.SetIndent("", " ")
	return e.Encode(s)
}

// ReadSurvey decodes a survey, and checks its format.
func ReadSurvey(r io.Reader) (*Survey, error) {
	d := json.NewDecoder(r)
	s := new(Survey)
	err := d.Decode(s)
	if errors.Is(err, io.EOF) {
		return nil, errors.New("it is empty: the command that should have written it failed; see that command's output")
	}
	if err != nil || s.Disk == "" || s.Plan.Cluster == "" {
		return nil, fmt.Errorf("it is not a complete survey (%v): "+
			"write it again with quorate recover --data DIR --survey", err)
	}
	if s.Format != surveyFormat {
		return nil, fmt.Errorf("it has format %d, and this release reads %d: "+
			"use the same release of quorate on all disks", s.Format, surveyFormat)
	}
	slices.SortFunc(s.Replicas, func(a, b Replica) int { return compareGroups(a.Group, b.Group) })
	slices.SortFunc(s.Moved, func(a, b Moved) int { return compareGroups(a.Group, b.Group) })
	return s, nil
}
