package raftnode

import (
	"github.com/hashicorp/raft"
)

// Keys under which raft keeps its last vote.
const (
	lastVoteTerm = "LastVoteTerm"
	lastVoteCand = "LastVoteCand"
)

// votes is a group's StableStore. raft 1.8.0 writes a vote in two steps: first the term, then the candidate.
// It treats a request that matches the stored term and candidate as a duplicate, and grants it without
// comparing logs. A crash between the two steps would leave the new term with the candidate of an earlier
// vote. The replica would then vote for that candidate whatever its log, and an acknowledged entry could be
// lost. So votes holds the term back until the candidate is written. A crash in between then leaves the new
// candidate with the term of the earlier vote. That is harmless, because that term is below the current term,
// which raft writes before any vote, and raft grants no request of an earlier term.
//
// Only raft's main loop writes votes.
type votes struct {
	raft.StableStore
	term uint64 // the term that is held back, or 0
}

// SetUint64 implements raft.StableStore.
func (v *votes) SetUint64(key []byte, val uint64) error {
	if string(key) == lastVoteTerm {
		v.term = val
		return nil
	}
	return v.StableStore.SetUint64(key, val)
}

// Set implements raft.StableStore.
func (v *votes) Set(key, val []byte) error {
	if err := v.StableStore.Set(key, val); err != nil {
		return err
	}
	if string(key) != lastVoteCand || v.term == 0 {
		return nil
	}
	term := v.term
	v.term = 0
	return v.StableStore.SetUint64([]byte(lastVoteTerm), term)
}
