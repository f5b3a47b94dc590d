package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/quorate/quorate/internal/base/wire"
	"github.com/quorate/quorate/raftnode/wal"
)

// SleepRecord is the sleep record that a replica stores with its votes when its group falls asleep. It states that
// the leader of Term has closed with its whole log committed. Nothing can be written until there is a later
// term, so the record is valid as long as the replica knows of none.
type SleepRecord struct {
	Term    uint64
	Index   uint64 // of the last entry
	Applied uint64 // the Machine's applied index once it has all entries
	Since   time.Time
	Leader  string // a server id, like those below
	Voters  []string
	Absent  []string // members that were down and may lack entries
	Owner   []byte   // data that the Sleeper needs without opening the replica
}

var sleepRecordKey = []byte("Asleep")

// The encoding of a sleep record, on disk and on the wire. An unreadable record is treated as missing.
//
//	term · index · applied · since, in Unix seconds (numbers) · leader (text) ·
//	voters · absent (each a count, then that many texts) · the owner's part (text)
func (n *SleepRecord) append(b []byte) []byte {
	for _, v := range []uint64{n.Term, n.Index, n.Applied, uint64(n.Since.Unix())} {
		b = binary.AppendUvarint(b, v)
	}
	b = appendText(b, n.Leader)
	for _, ids := range [][]string{n.Voters, n.Absent} {
		b = binary.AppendUvarint(b, uint64(len(ids)))
		for _, id := range ids {
			b = appendText(b, id)
		}
	}
	return appendText(b, string(n.Owner))
}

func decodeSleepRecord(d *wire.Decoder) *SleepRecord {
	texts := func() []string {
		list := make([]string, d.Count(1))
		for i := range list {
			list[i] = d.Text()
		}
		return list
	}
	return &SleepRecord{
		Term: d.Uvarint(), Index: d.Uvarint(), Applied: d.Uvarint(), Since: time.Unix(int64(d.Uvarint()), 0),
		Leader: d.Text(), Voters: texts(), Absent: texts(), Owner: []byte(d.Text()),
	}
}

// SleepRecord returns the group's sleep record, or nil if it has no valid one. The group need not be open.
func (n *Node) SleepRecord(id wal.GroupID) *SleepRecord {
	raw, err := n.log.Value(id, sleepRecordKey)
	d := newDecoder(raw)
	note := decodeSleepRecord(&d)
	if err != nil || d.End() != nil {
		return nil
	}
	term, err := n.log.Value(id, []byte(currentTerm))
	if err != nil || len(term) != 8 || binary.BigEndian.Uint64(term) != note.Term {
		return nil
	}
	return note
}

// ForgetSleepRecord deletes the sleep record of a closed group.
func (n *Node) ForgetSleepRecord(id wal.GroupID) error { return n.replaceSleepRecord(id, []byte{0}) }

// AmendSleepRecord replaces the sleep record of a closed group with note, which must differ only in Owner.
func (n *Node) AmendSleepRecord(id wal.GroupID, note *SleepRecord) error {
	return n.replaceSleepRecord(id, note.append(nil))
}

func (n *Node) replaceSleepRecord(id wal.GroupID, raw []byte) error {
	if n.SleepRecord(id) == nil {
		return nil
	}
	store, err := n.log.Open(id)
	if err != nil {
		return err
	}
	return errors.Join(store.Set(sleepRecordKey, raw), store.Close())
}

// StillAsleep reports whether the sleep record's entry was the group's last committed entry at some time
// after the call began. It does not wake sleeping replicas.
func (n *Node) StillAsleep(ctx context.Context, id wal.GroupID, note *SleepRecord) bool {
	return n.terms.confirm(ctx, id.String(), note.Term, note.Voters) == nil
}
