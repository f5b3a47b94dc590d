package natsbus

// The budgets that a test can use up.
const (
	RequestBytes = iota
	WorkBytes
	Waiting
	Slots
)

// UseUp takes all of a budget, and reports false unless all of it is free.
func (b *Bus) UseUp(which int) (release func(), ok bool) {
	q := b.node.requests
	shares, all := q.memory, maxRequestBytes
	switch which {
	case WorkBytes:
		shares, all = q.working, maxWorkBytes
	case Waiting:
		shares, all = q.waiting, maxWaiting
	case Slots:
		shares, all = q.slots, maxSlots
	}
	_, ok = shares.Acquire("others", all)
	return func() { shares.Release("others", all) }, ok
}
