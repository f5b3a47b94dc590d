package runs

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/quorate/quorate/internal/base/wire"
)

// The trees: each is a set of immutable sorted runs, in which newer runs take precedence.
const (
	IDs   = iota // hash of an event id (8) · position, big-endian without leading zeros → nothing
	Heads        // hash of a stream's name (8) · number (8) → head, see stores/fsm/backpointers.go; the newest counts
	List         // stream's name → number (uvarint); only for listing streams in name order
	Tags         // types and tags → positions of their events, see stores/fsm/tagindex.go
	Types        // a type → nothing, see stores/fsm/tagindex.go
	Trees
)

// hashed reports whether the keys of a tree begin with a hash; its runs then have filters.
func hashed(tree uint8) bool { return tree != List && tree != Types }

// Run is one immutable sorted run.
type Run struct {
	ID         uint64 // unique in the file
	Tree, Tier uint8
	Entries    uint64
	Blocks     uint64
	lines      uint64 // lines in its filter; 0 if it has no filter
	chunksDone uint64 // while its filter is being written: the last chunk on disk
	Last       uint64 // position of the last event that the run covers

	chunks [][]byte // filter chunks that were read, in the memory of one transaction
}

// Merge is a merge in progress: inputs, which are runs of one tier, become out, a run of the next tier.
// Lookups use the inputs until the merge is done.
type Merge struct {
	inputs []uint64
	out    Run
	Cursor []byte // the next key to merge
}

// Manifest says which runs there are. It is written in the same transaction as the runs' blocks, so
// a crash finds both as they were after some flush.
type Manifest struct {
	next   uint64 // the last run id given out
	Runs   []Run  // the runs that lookups use
	Merges []Merge
	Drops  []uint64 // merged runs whose blocks are still to be deleted
}

// Encode returns the manifest in the form that Open accepts.
func (m *Manifest) Encode() []byte {
	b := binary.AppendUvarint(nil, m.next)
	b = binary.AppendUvarint(b, uint64(len(m.Runs)))
	for i := range m.Runs {
		b = m.Runs[i].encode(b)
	}
	b = binary.AppendUvarint(b, uint64(len(m.Merges)))
	for i := range m.Merges {
		j := &m.Merges[i]
		b = binary.AppendUvarint(b, uint64(len(j.inputs)))
		for _, id := range j.inputs {
			b = binary.AppendUvarint(b, id)
		}
		b = j.out.encode(b)
		b = appendBytes(b, j.Cursor)
	}
	b = binary.AppendUvarint(b, uint64(len(m.Drops)))
	for _, id := range m.Drops {
		b = binary.AppendUvarint(b, id)
	}
	return b
}

func (r *Run) encode(b []byte) []byte {
	for _, v := range []uint64{
		r.ID, uint64(r.Tree), uint64(r.Tier), r.Entries, r.Blocks, r.lines, r.chunksDone, r.Last,
	} {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func decodeRun(r *wire.Decoder) Run {
	return Run{
		ID: r.Uvarint(), Tree: uint8(r.Uvarint()), Tier: uint8(r.Uvarint()), Entries: r.Uvarint(), Blocks: r.Uvarint(),
		lines: r.Uvarint(), chunksDone: r.Uvarint(), Last: r.Uvarint(),
	}
}

var errMalformed = fmt.Errorf("%w: the catalog of runs is malformed", ErrDamaged)

func decodeManifest(body []byte) (Manifest, error) {
	r := wire.NewDecoder(body, errMalformed)
	m := Manifest{next: r.Uvarint(), Runs: make([]Run, r.Count(8))}
	for i := range m.Runs {
		m.Runs[i] = decodeRun(&r)
	}
	m.Merges = make([]Merge, r.Count(10))
	for i := range m.Merges {
		j := &m.Merges[i]
		j.inputs = make([]uint64, r.Count(1))
		for k := range j.inputs {
			j.inputs[k] = r.Uvarint()
		}
		j.out = decodeRun(&r)
		j.Cursor = r.Bytes()
	}
	m.Drops = make([]uint64, r.Count(1))
	for i := range m.Drops {
		m.Drops[i] = r.Uvarint()
	}
	if err := r.End(); err != nil {
		return Manifest{}, err
	}
	return m, nil
}

// newest returns the visible runs of a tree, newest first: a tier's runs are newer than those of
// the next, and in a tier a higher id is newer.
func (m *Manifest) newest(tree uint8) []*Run {
	var of []*Run
	for i := range m.Runs {
		if m.Runs[i].Tree == tree {
			of = append(of, &m.Runs[i])
		}
	}
	slices.SortFunc(of, func(a, b *Run) int { return cmp.Or(cmp.Compare(a.Tier, b.Tier), cmp.Compare(b.ID, a.ID)) })
	return of
}

// plan begins the merges that are due: when a tier has fanout runs that no merge has taken, the oldest of
// them become one run of the next tier. Each tier has one merge at a time, so that the results of a tier's
// merges are in order of age too.
func (m *Manifest) plan() {
	for tree := range uint8(Trees) {
		byTier := make(map[uint8][]*Run)
		of := m.newest(tree)
		slices.Reverse(of)
		for _, r := range of {
			byTier[r.Tier] = append(byTier[r.Tier], r)
		}
		for tier := uint8(0); len(byTier) > 0; tier++ {
			same := byTier[tier]
			delete(byTier, tier)
			if len(same) < fanout || slices.ContainsFunc(m.Merges, func(j Merge) bool {
				return j.out.Tree == tree && j.out.Tier == tier+1
			}) {
				continue
			}
			j := Merge{out: Run{Tree: tree, Tier: tier + 1}}
			var entries uint64
			for _, r := range same[:min(len(same), 2*fanout)] {
				j.inputs, entries = append(j.inputs, r.ID), entries+r.Entries
				j.out.Last = r.Last // the runs are ordered oldest first, so the newest one's value remains
			}
			m.next++
			j.out.ID = m.next
			if hashed(tree) {
				j.out.lines = linesFor(entries)
			}
			m.Merges = append(m.Merges, j)
		}
	}
	slices.SortFunc(m.Merges, func(a, b Merge) int {
		return cmp.Or(cmp.Compare(a.out.Tree, b.out.Tree), cmp.Compare(a.out.Tier, b.out.Tier))
	})
}

// install makes the result of a merge visible in place of its inputs.
func (m *Manifest) install(j *Merge) {
	m.Runs = slices.DeleteFunc(m.Runs, func(r Run) bool { return slices.Contains(j.inputs, r.ID) })
	m.Runs = append(m.Runs, j.out)
	m.Drops = append(m.Drops, j.inputs...)
}

// fanout is how many runs of a tier become one of the next. With four, ten million events in flushes of
// 12,000 make six tiers: an entry is rewritten five times, and a lookup checks about a dozen filters.
const fanout = 4
