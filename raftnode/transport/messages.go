package transport

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Raft's messages; see codec.go for their parts, frame.go for how they travel:
//
//	question           op (1) · group (bytes) · one of
//	  header           protocol version (number) · id (ident) · address (ident)
//	  AppendEntries    header · term · previous index · previous term · commit index (numbers)
//	                   · count (number) · entries
//	    entry          1 extensions, 2 time (1) · type (1)
//	                   · index − (index before + 1) · term − term before (numbers, mod 2^64)
//	                   · data (bytes) · extensions (bytes, if any) · appended at (time, if any)
//	  RequestVote      header · term · last index · last term (numbers) · leadership transfer (flag)
//	  RequestPreVote   header · term · last index · last term (numbers)
//	  TimeoutNow       header
//	  InstallSnapshot  header · version · term (numbers) · leader (ident) · last index · last term (numbers)
//	                   · peers (bytes) · configuration (bytes) · its index · size (numbers)
//	  Call             method (1) · body to the end; no group
//	answer             status (1: 0 = as asked) · one of
//	  AppendEntries    header · term · last index (numbers) · success · no backoff (flags)
//	  RequestVote      header · term (number) · peers (bytes) · granted (flag)
//	  RequestPreVote   header · term (number) · granted (flag)
//	  TimeoutNow       header
//	  InstallSnapshot  header · term (number) · success (flag)
//	  Call             body to the end
//	  (status 1)       why not, as text to the end
//
// Leader and Candidate, which raft fills in for versions without the header's address, do not
// travel. "index before" begins with the request's previous index, so that entries without gaps in
// one term cost two zero bytes for both.
const (
	opAppendEntries   = 1
	opRequestVote     = 2
	opRequestPreVote  = 3
	opTimeoutNow      = 4
	opInstallSnapshot = 5
	opCall            = 16

	statusOK    = 0
	statusError = 1

	entryExtensions = 1
	entryTime       = 2
	entrySmallest   = 5    // bytes
	maxEntries      = 1024 // per message; raft's configuration allows no more
)

// entryBytes returns an upper bound on the entry's encoded size.
func entryBytes(e *raft.Log) int {
	return 2 + 4*binary.MaxVarintLen64 + 2*binary.MaxVarintLen64 + len(e.Data) + len(e.Extensions)
}

func appendHeader(b []byte, self string, h *raft.RPCHeader) []byte {
	b = binary.AppendUvarint(b, uint64(h.ProtocolVersion))
	b = appendIdent(b, self, h.ID)
	return appendIdent(b, self, h.Addr)
}

func (d *decoder) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersion(d.int()), ID: d.ident(), Addr: d.ident()}
}

// appendQuestion encodes a raft request from the server self to a peer's replica of the group.
func appendQuestion(b []byte, self, group string, req any) ([]byte, error) {
	op, err := opOf(req)
	if err != nil {
		return nil, err
	}
	b = append(b, op)
	b = binary.AppendUvarint(b, uint64(len(group)))
	b = append(b, group...)
	num := binary.AppendUvarint
	switch m := req.(type) {
	case *raft.AppendEntriesRequest:
		b = num(num(num(num(appendHeader(b, self, &m.RPCHeader), m.Term), m.PrevLogEntry), m.PrevLogTerm),
			m.LeaderCommitIndex)
		b = num(b, uint64(len(m.Entries)))
		index, term := m.PrevLogEntry, m.PrevLogTerm
		for _, e := range m.Entries {
			b = appendEntry(b, e, index+1, term)
			index, term = e.Index, e.Term
		}
	case *raft.RequestVoteRequest:
		b = appendFlag(num(num(num(appendHeader(b, self, &m.RPCHeader), m.Term), m.LastLogIndex), m.LastLogTerm),
			m.LeadershipTransfer)
	case *raft.RequestPreVoteRequest:
		b = num(num(num(appendHeader(b, self, &m.RPCHeader), m.Term), m.LastLogIndex), m.LastLogTerm)
	case *raft.TimeoutNowRequest:
		b = appendHeader(b, self, &m.RPCHeader)
	case *raft.InstallSnapshotRequest:
		b = num(num(appendHeader(b, self, &m.RPCHeader), uint64(m.SnapshotVersion)), m.Term)
		b = num(num(appendIdent(b, self, m.Leader), m.LastLogIndex), m.LastLogTerm)
		b = appendBytes(appendBytes(b, m.Peers), m.Configuration)
		b = num(num(b, m.ConfigurationIndex), uint64(m.Size))
	}
	return b, nil
}

func opOf(req any) (byte, error) {
	switch req.(type) {
	case *raft.AppendEntriesRequest:
		return opAppendEntries, nil
	case *raft.RequestVoteRequest:
		return opRequestVote, nil
	case *raft.RequestPreVoteRequest:
		return opRequestPreVote, nil
	case *raft.TimeoutNowRequest:
		return opTimeoutNow, nil
	case *raft.InstallSnapshotRequest:
		return opInstallSnapshot, nil
	}
	return 0, fmt.Errorf("a %T cannot be sent", req)
}

func appendEntry(b []byte, e *raft.Log, index, term uint64) []byte {
	var has byte
	if len(e.Extensions) > 0 {
		has |= entryExtensions
	}
	if !e.AppendedAt.IsZero() {
		has |= entryTime
	}
	b = append(b, has, byte(e.Type))
	b = binary.AppendUvarint(b, e.Index-index)
	b = binary.AppendUvarint(b, e.Term-term)
	b = appendBytes(b, e.Data)
	if has&entryExtensions != 0 {
		b = appendBytes(b, e.Extensions)
	}
	if has&entryTime != 0 {
		b = appendTime(b, e.AppendedAt)
	}
	return b
}

// address reads the start of a request: its operation, and the group that it is for.
func (d *decoder) address() (op byte, group []byte) {
	op = d.Byte()
	return op, d.bytes()
}

// request reads the rest of a request, after its operation and group. The entries' data and extensions point
// into the message's buffer, which they own from then on.
func (d *decoder) request(op byte) (any, error) {
	var req any
	switch op {
	case opAppendEntries:
		m := &raft.AppendEntriesRequest{
			RPCHeader: d.header(), Term: d.Uvarint(), PrevLogEntry: d.Uvarint(),
			PrevLogTerm: d.Uvarint(), LeaderCommitIndex: d.Uvarint(),
		}
		m.Entries = d.entries(m.PrevLogEntry, m.PrevLogTerm)
		req = m
	case opRequestVote:
		req = &raft.RequestVoteRequest{
			RPCHeader: d.header(), Term: d.Uvarint(), LastLogIndex: d.Uvarint(),
			LastLogTerm: d.Uvarint(), LeadershipTransfer: d.flag(),
		}
	case opRequestPreVote:
		req = &raft.RequestPreVoteRequest{
			RPCHeader: d.header(), Term: d.Uvarint(), LastLogIndex: d.Uvarint(), LastLogTerm: d.Uvarint(),
		}
	case opTimeoutNow:
		req = &raft.TimeoutNowRequest{RPCHeader: d.header()}
	case opInstallSnapshot:
		req = &raft.InstallSnapshotRequest{
			RPCHeader: d.header(), SnapshotVersion: raft.SnapshotVersion(d.int()), Term: d.Uvarint(), Leader: d.ident(),
			LastLogIndex: d.Uvarint(), LastLogTerm: d.Uvarint(), Peers: d.bytes(), Configuration: d.bytes(),
			ConfigurationIndex: d.Uvarint(), Size: int64(d.int()),
		}
	default:
		return nil, fmt.Errorf("%w: no question is of kind %d", errMessage, op)
	}
	return req, d.End()
}

func (d *decoder) entries(index, term uint64) []*raft.Log {
	n := d.Uvarint()
	if n > uint64(len(d.Rest())/entrySmallest) {
		d.fail("there are fewer entries than it says")
		return nil
	}
	if n > maxEntries { // a decoded entry takes about twenty times the memory of the smallest encoded one
		d.fail("there are more entries than raft sends")
		return nil
	}
	if n == 0 {
		return nil
	}
	logs, entries := newEntries(n)
	for i := range logs {
		e := &logs[i]
		has := d.Byte()
		if has > entryExtensions|entryTime {
			d.fail("an entry has unknown parts")
		}
		e.Type = raft.LogType(d.Byte())
		e.Index = d.Uvarint() + index + 1
		e.Term = d.Uvarint() + term
		e.Data = d.bytes()
		if has&entryExtensions != 0 {
			e.Extensions = d.bytes()
			if e.Extensions == nil {
				d.fail("an entry's extensions are empty")
			}
		}
		if has&entryTime != 0 {
			e.AppendedAt = d.time()
		}
		index, term = e.Index, e.Term
		entries[i] = e
	}
	return entries
}

// newEntries makes room for n entries and for pointers to them. Most requests have one, which takes one allocation.
func newEntries(n uint64) ([]raft.Log, []*raft.Log) {
	if n > 1 {
		return make([]raft.Log, n), make([]*raft.Log, n)
	}
	one := new(struct {
		logs    [1]raft.Log
		entries [1]*raft.Log
	})
	return one.logs[:], one.entries[:]
}

// appendReply encodes what raft answered: the response, or the error alone.
func appendReply(b []byte, self string, resp any, err error) []byte {
	start := len(b)
	b = append(b, statusOK)
	num := binary.AppendUvarint
	switch m := resp.(type) {
	case *raft.AppendEntriesResponse:
		b = num(num(appendHeader(b, self, &m.RPCHeader), m.Term), m.LastLog)
		b = appendFlag(appendFlag(b, m.Success), m.NoRetryBackoff)
	case *raft.RequestVoteResponse:
		b = appendBytes(num(appendHeader(b, self, &m.RPCHeader), m.Term), m.Peers)
		b = appendFlag(b, m.Granted)
	case *raft.RequestPreVoteResponse:
		b = appendFlag(num(appendHeader(b, self, &m.RPCHeader), m.Term), m.Granted)
	case *raft.TimeoutNowResponse:
		b = appendHeader(b, self, &m.RPCHeader)
	case *raft.InstallSnapshotResponse:
		b = appendFlag(num(appendHeader(b, self, &m.RPCHeader), m.Term), m.Success)
	default:
		if err == nil {
			err = fmt.Errorf("a %T cannot be sent", resp)
		}
	}
	if err != nil {
		return appendError(b[:start], err)
	}
	return b
}

func appendError(b []byte, err error) []byte {
	return append(append(b, statusError), err.Error()...)
}

// reply decodes an answer into resp, a pointer to raft's response or to a Call's bytes. On an error, resp is
// unchanged. resp keeps no reference to the message's buffer.
func (d *decoder) reply(resp any) error {
	switch status := d.Byte(); {
	case d.Err() != nil:
		return d.Err()
	case status == statusError:
		return &RemoteError{Text: string(d.Rest())}
	case status != statusOK:
		return fmt.Errorf("%w: status %d", errMessage, status)
	}
	switch m := resp.(type) {
	case *raft.AppendEntriesResponse:
		v := raft.AppendEntriesResponse{
			RPCHeader: d.ownHeader(), Term: d.Uvarint(), LastLog: d.Uvarint(),
			Success: d.flag(), NoRetryBackoff: d.flag(),
		}
		return put(d, m, v)
	case *raft.RequestVoteResponse:
		v := raft.RequestVoteResponse{
			RPCHeader: d.ownHeader(), Term: d.Uvarint(), Peers: clone(d.bytes()), Granted: d.flag(),
		}
		return put(d, m, v)
	case *raft.RequestPreVoteResponse:
		v := raft.RequestPreVoteResponse{RPCHeader: d.ownHeader(), Term: d.Uvarint(), Granted: d.flag()}
		return put(d, m, v)
	case *raft.TimeoutNowResponse:
		return put(d, m, raft.TimeoutNowResponse{RPCHeader: d.ownHeader()})
	case *raft.InstallSnapshotResponse:
		v := raft.InstallSnapshotResponse{RPCHeader: d.ownHeader(), Term: d.Uvarint(), Success: d.flag()}
		return put(d, m, v)
	case *[]byte:
		*m = clone(d.Rest())
		return nil
	}
	return errors.New("the response belongs to no known request")
}

func put[T any](d *decoder, to *T, v T) error {
	if err := d.End(); err != nil {
		return err
	}
	*to = v
	return nil
}

// ownHeader reads an RPC header that stays valid after the message's buffer is reused.
func (d *decoder) ownHeader() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersion(d.int()), ID: d.ownIdent(), Addr: d.ownIdent()}
}

func (d *decoder) ownIdent() []byte {
	sender := len(d.Rest()) > 0 && d.Rest()[0] == identSender
	v := d.ident()
	if sender {
		return v
	}
	return clone(v)
}

func clone(b []byte) []byte { return append([]byte(nil), b...) }
