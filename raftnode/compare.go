package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// Raft keeps replicas identical only as long as disks keep what they have synced. A disk that is rolled back
// in time breaks that assumption. The other members continue without the entries it has lost, and the logs
// need not even conflict, because the same terms are used a second time. So replicas are compared; DESIGN.md
// describes how.

// Comparable is a Machine that holds a sequence of items, which never change and are the same bytes
// on every replica.
type Comparable interface {
	// LastPosition returns the number of the last item; the first one is 1.
	LastPosition() uint64
	// Sums returns the checksums of up to limit items that follow position after. A checksum of 0 carries no
	// information. On error, Sums returns the checksums of the items before the unreadable one.
	Sums(after uint64, limit int) ([]uint32, error)
	// Item returns an item, for Heal of another replica's machine.
	Item(position uint64) ([]byte, error)
	// Heal replaces an item that cannot be read here with another replica's copy.
	Heal(position uint64, item []byte) error
}

// Place is where replicas may differ.
type Place struct {
	Entry  bool   `json:"entry,omitempty"`  // an applied entry of the log; else an item of the machine
	Digest bool   `json:"digest,omitempty"` // the machine's state other than its items; see Digestible
	At     uint64 `json:"at,omitempty"`     // the entry's index, or the item's position
}

func (p Place) String() string {
	if p.Digest {
		return "the state beside the events"
	}
	if p.Entry {
		return fmt.Sprintf("entry %d", p.At)
	}
	return fmt.Sprintf("event %d", p.At)
}

// Verdict is the result of comparing one log entry or item of this replica with the other members' copies.
type Verdict int

const (
	Undecided    Verdict = iota // no majority agrees
	Sound                       // this replica agrees with a majority, or has no such entry or item
	Contradicted                // a majority agrees, and this replica's data differs or is unreadable
)

// judge returns the verdict on own, this replica's checksum, which counts toward a majority only if votes is
// set. others are the checksums of the other voters that have answered; 0 means no answer. judge is a pure
// function.
func judge(own uint32, votes bool, others []uint32, voters int) Verdict {
	count := make(map[uint32]int)
	for _, sum := range others {
		count[sum]++
	}
	if votes {
		count[own]++
	}
	for sum, n := range count {
		switch {
		case sum == 0 || n < majority(voters):
		case sum == own:
			return Sound
		default:
			return Contradicted
		}
	}
	return Undecided
}

// A methodSums request and its response:
//
//	key (text) · flags · after · limit · from · to (numbers): all members are known to agree in (from, to]
//	compared (number): up to where this member knows that all agree ·
//	checksums, 4 bytes each; or, with flagItem, the item's bytes
const (
	flagEntries  = 1 << 0 // asks for checksums of log entries instead of the machine's items
	flagDoubt    = 1 << 1 // other members differ here, so the receiver should check its own replica
	flagItem     = 1 << 2 // asks for up to itemPart bytes of the item, starting at offset from, instead of a checksum
	flagReadOnly = 1 << 3 // a replica that sleeps answers without waking
	flagDigest   = 1 << 4 // asks for the machine's digest, if after is its last applied entry; limit is 0
)

type sumsQuestion struct {
	key                           string
	flags, after, limit, from, to uint64
}

func (q *sumsQuestion) encode() []byte {
	b := appendText(nil, q.key)
	for _, n := range []uint64{q.flags, q.after, q.limit, q.from, q.to} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

const (
	maxSums     = 1 << 16
	itemPart    = 512 << 10
	compareWait = 10 * time.Second // for a member's answer
)

// answerSums is the handler of methodSums.
func (n *Node) answerSums(ctx context.Context, body []byte) ([]byte, error) {
	d := newDecoder(body)
	q := sumsQuestion{
		key: d.Text(), flags: d.Uvarint(), after: d.Uvarint(), limit: d.Uvarint(), from: d.Uvarint(), to: d.Uvarint(),
	}
	if err := d.End(); err != nil {
		return nil, err
	}
	var g *Group
	if q.flags&flagReadOnly != 0 {
		var done func()
		g, done = n.readable(ctx, q.key)
		defer done()
	} else {
		g, _ = n.wanted(q.key)
	}
	if g == nil {
		return nil, fmt.Errorf("group %q is not open here", q.key)
	}
	if !g.enter() {
		return nil, ErrClosed
	}
	defer g.inflight.Done()
	if q.flags&flagDoubt != 0 {
		g.comparison.doubt(Place{Entry: q.flags&flagEntries != 0, At: q.after + 1})
	}
	if q.flags&flagItem != 0 {
		m, ok := g.machine.(Comparable)
		if !ok {
			return nil, errIncomparable
		}
		item, err := m.Item(q.after + 1)
		item = item[min(q.from, uint64(len(item))):]
		return append([]byte{0}, item[:min(len(item), itemPart)]...), err
	}
	b := binary.AppendUvarint(nil, g.comparison.compared.note(q.from, q.to))
	if q.flags&flagDigest != 0 {
		return g.comparison.answerDigest(ctx, b, q.after)
	}
	if q.limit == 0 { // the caller has compared everything
		return b, g.comparison.compared.save(g.store)
	}
	sums, err := g.comparison.sums(q.flags&flagEntries != 0, q.after, int(min(q.limit, maxSums)))
	if err != nil && len(sums) == 0 {
		return nil, err
	}
	for _, sum := range sums {
		b = binary.BigEndian.AppendUint32(b, sum)
	}
	return b, nil
}

var errIncomparable = errors.New("the group's machine cannot be compared")

// Comparison compares one replica with the others of its group.
type Comparison struct {
	group    *Group
	compared compared
}

// Comparison returns the part that compares this replica with the others.
func (g *Group) Comparison() *Comparison { return &g.comparison }

func (c *Comparison) doubt(p Place) {
	if c.group.cfg.OnDoubt != nil {
		c.group.cfg.OnDoubt(p)
	}
}

// sums returns the checksums of this replica's items, or of its log entries if entries is set.
func (c *Comparison) sums(entries bool, after uint64, limit int) (sums []uint32, err error) {
	if !entries {
		if m, ok := c.group.machine.(Comparable); ok {
			return m.Sums(after, limit)
		}
		return nil, errIncomparable
	}
	applied, _ := c.group.machine.Applied()
	for index := after + 1; index <= min(applied, after+uint64(limit)); index++ {
		var e raft.Log
		sum := uint32(0)
		if c.group.store.GetLog(index, &e) == nil { // otherwise the entry was compacted, and 0 means unknown
			sum = entrySum(&e)
		}
		sums = append(sums, sum)
	}
	return sums, nil
}

func entrySum(e *raft.Log) uint32 {
	head := append(binary.BigEndian.AppendUint64(nil, e.Term), byte(e.Type))
	return max(1, crc32.Update(crc32.ChecksumIEEE(head), crc32.IEEETable, e.Data))
}

// memberSums is another replica's answer.
type memberSums struct {
	id       string
	compared uint64
	rest     []byte
	err      error
}

func (a *memberSums) at(i int) uint32 {
	if a.err != nil || len(a.rest) < 4*(i+1) {
		return 0
	}
	return binary.BigEndian.Uint32(a.rest[4*i:])
}

// askSums sends q to the members concurrently.
func (c *Comparison) askSums(ctx context.Context, members []string, q sumsQuestion) []memberSums {
	wait := compareWait
	if q.flags&flagDigest != 0 {
		wait = digestWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	q.key = c.group.key
	body := q.encode()
	answers := make([]memberSums, len(members))
	var wg sync.WaitGroup
	for i, id := range members {
		wg.Go(func() { // ends with the answer, or with ctx
			a := &answers[i]
			a.id = id
			var raw []byte
			if raw, a.err = c.group.node.transport.Call(ctx, id, methodSums, body); a.err != nil {
				return
			}
			d := newDecoder(raw)
			a.compared = d.Uvarint()
			a.rest, a.err = d.Rest(), d.Err()
		})
	}
	wg.Wait()
	return answers
}

// Uncompared reports whether this replica has items that are not known to be the same everywhere.
func (c *Comparison) Uncompared() bool {
	m, ok := c.group.machine.(Comparable)
	return ok && m.LastPosition() > c.compared.upTo() && len(c.group.Replicas()) > 1
}

// Complete reports whether this node reaches all members that a comparison needs.
func (c *Comparison) Complete() bool {
	return !slices.ContainsFunc(c.peers(), func(id string) bool { return !c.group.node.detector.reachable(id) })
}

// Compare compares the next items, at most limit, with those of all other members. It returns the first place
// where a member differs, and whether the caller should call again. Items on which all members agree are not
// compared again by any member.
func (c *Comparison) Compare(ctx context.Context, limit int) (differs *Place, more bool, err error) {
	if !c.group.enter() {
		return nil, false, ErrClosed
	}
	defer c.group.inflight.Done()
	from, after := c.compared.step()
	own, err := c.sums(false, after, min(limit, maxSums))
	if err != nil {
		if len(own) == 0 || own[len(own)-1] == 0 { // this replica cannot read the item
			return &Place{At: after + uint64(max(len(own), 1))}, false, nil
		}
		return nil, false, err
	}
	same := len(own)
	for _, a := range c.askSums(ctx, c.peers(),
		sumsQuestion{after: after, limit: uint64(len(own)), from: from, to: after}) {
		if a.err != nil {
			return nil, false, fmt.Errorf("compare with %s: %w", ServerName(a.id), a.err)
		}
		if a.compared < after { // the member's disk is new or was rolled back
			c.compared.begin(a.compared, a.compared)
			return nil, true, nil
		}
		for i := range same {
			theirs := a.at(i)
			if len(a.rest) < 4*(i+1) { // the member has not applied that item yet
				same = i
				break
			}
			if own[i] != 0 && theirs != own[i] && theirs != 0 {
				return &Place{At: after + uint64(i) + 1}, false, nil
			}
		}
	}
	if same == 0 {
		if from < after { // the other members do not know yet up to which position all replicas agree
			c.compared.begin(after, after)
		}
		return nil, false, c.compared.save(c.group.store)
	}
	c.compared.begin(after, after+uint64(same))
	return nil, true, nil
}

// Judge asks the members what they have at p, and returns the verdict on this replica. If this replica is
// sound, members that differ are asked to check themselves. An item that cannot be read here is fetched from
// a member that can read it.
func (c *Comparison) Judge(ctx context.Context, p Place) (Verdict, error) {
	if !c.group.enter() {
		return Undecided, ErrClosed
	}
	defer c.group.inflight.Done()
	if p.Digest {
		return c.judgeDigest(ctx)
	}
	own := uint32(0)
	sums, damage := c.sums(p.Entry, p.At-1, 1)
	if len(sums) > 0 && damage == nil {
		own = sums[0]
	}
	q := sumsQuestion{after: p.At - 1, limit: 1}
	if p.Entry {
		q.flags = flagEntries
	}
	answers := c.askSums(ctx, c.group.others(c.group.Members()), q)
	if damage != nil && !p.Entry && c.heal(ctx, p, answers) {
		c.group.suspect()
		return Sound, nil
	}
	if own == 0 && damage == nil { // this replica lags or has compacted the entry, so nothing here is wrong
		return Sound, nil
	}
	verdict := c.verdictOn(own, answers, 0)
	if verdict == Sound {
		var wrong []string
		for _, a := range answers {
			if sum := a.at(0); sum != own && (sum != 0 || a.err == nil) {
				wrong = append(wrong, a.id)
			}
		}
		q.flags |= flagDoubt
		c.askSums(ctx, wrong, q)
	}
	return verdict, damage
}

// Heal replaces an item that cannot be read here by another replica's, and reports whether it has.
func (c *Comparison) Heal(ctx context.Context, position uint64) bool {
	if !c.group.enter() {
		return false
	}
	defer c.group.inflight.Done()
	return c.heal(ctx, Place{At: position},
		c.askSums(ctx, c.group.others(c.group.Replicas()), sumsQuestion{after: position - 1, limit: 1}))
}

func (c *Comparison) heal(ctx context.Context, p Place, answers []memberSums) bool {
	for i := range answers {
		if answers[i].at(0) == 0 {
			continue
		}
		item, err := c.fetchItem(ctx, answers[i].id, p.At)
		if err == nil {
			err = c.group.machine.(Comparable).Heal(p.At, item)
		}
		if err == nil {
			c.group.log.Warn("a damaged event was taken from another replica",
				"position", p.At, "from", ServerName(answers[i].id))
			return true
		}
		c.group.log.Warn("a damaged event could not be taken from another replica",
			"position", p.At, "from", ServerName(answers[i].id), "error", err)
	}
	return false
}

func (c *Comparison) fetchItem(ctx context.Context, member string, position uint64) (item []byte, err error) {
	for {
		part := c.askSums(ctx, []string{member},
			sumsQuestion{flags: flagItem, after: position - 1, from: uint64(len(item))})[0]
		item = append(item, part.rest...)
		if part.err != nil || len(part.rest) < itemPart {
			return item, part.err
		}
	}
}

// compared is the position up to which all members' items are known to be identical. It is stored with the
// group's votes, so a disk that is rolled back loses it too.
type compared struct {
	mu     sync.Mutex // guards what follows
	from   uint64     // (from, to] is the range last found identical; the others do not know that yet
	to     uint64
	stored uint64
}

var comparedKey = []byte("Compared")

func (c *compared) load(store wal.Store) {
	n, err := store.GetUint64(comparedKey)
	if err == nil {
		c.from, c.to, c.stored = n, n, n
	}
}

func (c *compared) upTo() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.to
}

func (c *compared) step() (from, to uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.from, c.to
}

func (c *compared) begin(from, to uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.from, c.to = from, to
}

// save persists the position if it has changed.
func (c *compared) save(store wal.Store) error {
	c.mu.Lock()
	to := c.to
	same := to == c.stored
	c.stored = to
	c.mu.Unlock()
	if same {
		return nil
	}
	return store.SetUint64(comparedKey, to)
}

// note accepts a range that another member has found identical, if it continues the range known here. It
// returns the resulting position.
func (c *compared) note(from, to uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if from <= c.to && to > c.to {
		c.from, c.to = to, to
	}
	return c.to
}

// peers returns the replicas that a comparison needs. A reader that is away catches up with the first
// comparison after its return.
func (c *Comparison) peers() []string {
	g := c.group
	return slices.DeleteFunc(g.others(g.Replicas()), func(id string) bool {
		return g.isReader(id) && !g.node.detector.reachable(id)
	})
}
