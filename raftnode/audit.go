package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/raftnode/wal"
)

// Compare checks each item once, when it is new. An audit checks all items again, and also the rest of the
// state. Any replica may run an audit, and doing so does not wake the group.

// Digestible is a Machine that has other state besides its items.
type Digestible interface {
	// Digest returns a checksum of that state, never 0, and the index of the last applied entry. Replicas
	// that have applied the same entries return the same checksum.
	Digest(ctx context.Context) (applied uint64, sum uint32, err error)
}

const (
	auditItems = 4096             // items per request
	digestWait = 10 * time.Minute // for a member's digest, which may cover millions of keys
)

// Audit compares this replica with the other reachable voters. It returns a place where no majority is known
// to agree with this replica, or nil, and the number of replicas it was compared with. If another member is
// outvoted, that member's own audit will find out. pause is called between requests.
func (c *Comparison) Audit(ctx context.Context, pause func()) (differs *Place, compared int, err error) {
	m, ok := c.group.machine.(Comparable)
	if !ok {
		return nil, 0, errIncomparable
	}
	peers := c.reachable()
	for after, last := uint64(0), m.LastPosition(); after < last && len(peers) > 0; pause() {
		own, err := m.Sums(after, int(min(last-after, auditItems)))
		if err != nil {
			return nil, 0, err
		}
		answers := c.askSums(ctx, peers, sumsQuestion{flags: flagReadOnly, after: after, limit: uint64(len(own))})
		answers = slices.DeleteFunc(answers, func(a memberSums) bool { return a.err != nil || len(a.rest) == 0 })
		for _, a := range answers {
			own = own[:min(len(own), len(a.rest)/4)]
		}
		for i, sum := range own {
			if c.disputed(sum, answers, i) {
				return &Place{At: after + uint64(i) + 1}, len(answers), nil
			}
		}
		after, peers = after+uint64(len(own)), peers[:0]
		for _, a := range answers {
			peers = append(peers, a.id)
		}
		if err := ctx.Err(); err != nil {
			return nil, 0, err
		}
	}
	if len(peers) == 0 {
		return nil, 0, nil
	}
	own, answers, err := c.digests(ctx, peers)
	if err == nil && c.disputed(own, answers, 0) {
		differs = &Place{Digest: true}
	}
	compared = len(peers)
	for _, a := range answers {
		if a.err != nil {
			compared--
		}
	}
	return differs, compared, errors.Join(err, ctx.Err())
}

// Ahead returns a reachable member that has more items than this replica, or "". It does not wake the group.
func (c *Comparison) Ahead(ctx context.Context) string {
	m, ok := c.group.machine.(Comparable)
	if !ok {
		return ""
	}
	for _, a := range c.askSums(ctx, c.reachable(),
		sumsQuestion{flags: flagReadOnly, after: m.LastPosition(), limit: 1}) {
		if a.err == nil && len(a.rest) > 0 {
			return a.id
		}
	}
	return ""
}

// reachable returns the other voters that answer this node.
func (c *Comparison) reachable() []string {
	return slices.DeleteFunc(c.group.others(c.group.Members()), func(id string) bool {
		return !c.group.node.detector.reachable(id)
	})
}

// disputed reports whether some member has a different checksum at index i and no majority has this replica's.
func (c *Comparison) disputed(own uint32, answers []memberSums, i int) bool {
	if own == 0 || !slices.ContainsFunc(answers, func(a memberSums) bool { return a.at(i) != 0 && a.at(i) != own }) {
		return false
	}
	return c.verdictOn(own, answers, i) != Sound
}

func (c *Comparison) verdictOn(own uint32, answers []memberSums, i int) Verdict {
	others, voters := make([]uint32, len(answers)), c.group.Members()
	for j := range answers {
		others[j] = answers[j].at(i)
	}
	return judge(own, slices.Contains(voters, c.group.node.ServerID()), others, len(voters))
}

// digests returns this replica's digest and those of the members. A member at a different applied index
// returns no digest, so in a group that is written to constantly only the items are compared.
func (c *Comparison) digests(ctx context.Context, members []string) (own uint32, _ []memberSums, _ error) {
	m, ok := c.group.machine.(Digestible)
	if !ok {
		return 0, nil, nil
	}
	applied, own, err := m.Digest(ctx)
	if err != nil {
		return 0, nil, err
	}
	return own, c.askSums(ctx, members, sumsQuestion{flags: flagReadOnly | flagDigest, after: applied}), nil
}

// judgeDigest is Judge for the digest.
func (c *Comparison) judgeDigest(ctx context.Context) (Verdict, error) {
	own, answers, err := c.digests(ctx, c.group.others(c.group.Members()))
	if err != nil || !slices.ContainsFunc(answers, func(a memberSums) bool { return a.at(0) != 0 }) {
		return Undecided, err // undecided until the replicas have applied the same entry
	}
	if !c.disputed(own, answers, 0) {
		return Sound, nil
	}
	return c.verdictOn(own, answers, 0), nil
}

// answerDigest appends the digest to b if at is this replica's last applied entry.
func (c *Comparison) answerDigest(ctx context.Context, b []byte, at uint64) ([]byte, error) {
	m, ok := c.group.machine.(Digestible)
	if applied, _ := c.group.machine.Applied(); !ok || applied != at {
		return b, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.group.ctx, cancel)()
	applied, sum, err := m.Digest(ctx)
	if applied == at {
		b = binary.BigEndian.AppendUint32(b, sum)
	}
	return b, err
}

// readable returns the group, or nil. The group stays open for reads at least until done is called. A
// sleeping group is not woken.
func (n *Node) readable(ctx context.Context, key string) (g *Group, done func()) {
	done = func() {}
	var id wal.GroupID
	if owner := n.sleeper.Load(); owner != nil && id.UnmarshalText([]byte(key)) == nil {
		ctx, cancel := context.WithTimeout(ctx, compareWait)
		defer cancel()
		done = (*owner).OpenReadOnly(ctx, id)
	}
	return n.group(key), done
}
