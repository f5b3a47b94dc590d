package schema

// Work is counted in units of about a nanosecond of processor time, or a third of a byte that stays in memory,
// whichever is more. BenchmarkWorstCases compares the units with the clock.
const (
	maxWork   = 100_000_000 // for one event
	smallWork = 1_000_000   // a check that needs more waits for a place in the gate

	// A request may use maxWork, and this much for each byte of its events. Ordinary events need less than half of it.
	workPerByte = 250

	workToVisit   = 300 // apply a subschema to a value, and keep the error of its guard
	workPerError  = 700 // keep another error, and look at it later
	workPerLevel  = 50  // added for each level of the event, since an error has a copy of its path
	workPerValue  = 130 // decode a value
	workPerObject = 900 // added for an object with fields, whose map has room for eight
	workPerField  = 60  // look a name up, or copy it
	workPerNumber = 500 // parse and compare a number of ordinary length
	workPerStep   = 12  // advance one state of a pattern by one character
)

// gate bounds how many large checks run at once on a node, and with that their memory. A nil gate is always open.
type gate chan struct{}

// meter counts the work for one event, and ends the check by panicking with outOfWork.
type meter struct {
	used    int64
	next    int64 // the work beyond which exceed is called
	gate    gate
	entered bool
}

type outOfWork struct{}

// withinWork reports whether run has finished before its meter ended it.
func withinWork(run func()) (finished bool) {
	defer func() {
		if failure := recover(); failure != nil && failure != (outOfWork{}) {
			panic(failure)
		}
	}()
	run()
	return true
}

func (m *meter) start(g gate) { *m = meter{next: smallWork, gate: g} }

func (m *meter) charge(work int) {
	if m.used += int64(work); m.used > m.next {
		m.exceed()
	}
}

func (m *meter) exceed() {
	if m.used > maxWork {
		panic(outOfWork{})
	}
	m.next = maxWork
	if m.gate != nil {
		m.gate <- struct{}{}
		m.entered = true
	}
}

// stop returns the work that was done.
func (m *meter) stop() int64 {
	if m.entered {
		<-m.gate
	}
	return min(m.used, maxWork)
}
