package heads

import (
	"context"
	"testing"
)

// trio is the table of a node that also gathers the tables of n2 and n3.
type trio struct {
	*Gatherer
	t        *testing.T
	others   map[string]*Table
	up, down []string
}

func newTrio(t *testing.T) *trio {
	c := &trio{t: t, others: map[string]*Table{"n2": NewTable(), "n3": NewTable()}, up: []string{"n2", "n3"}}
	c.Gatherer = NewGatherer(t.Context(), Config{
		Table: NewTable(), Voters: func() (up, down []string) { return c.up, c.down },
		Ask: func(ctx context.Context, id string, q Question) (*Answer, error) {
			return NewGatherer(ctx, Config{Table: c.others[id]}).Answer(ctx, q), nil
		},
	})
	return c
}

// says makes the given node report the row for its replica of the store "s".
func (c *trio) says(id string, r Row) {
	r.Store, r.Incarnation = "s", 1
	c.others[id].Touch(&replica{row: r})
}

func (c *trio) shows(when string, want Row) {
	c.t.Helper()
	want.Store, want.Incarnation = "s", 1
	if _, err := c.Gather(c.t.Context(), false); err != nil || !want.equal(c.cfg.Table.Find("s")) {
		c.t.Fatalf("%s: %+v, want %+v; %v", when, c.cfg.Table.Find("s"), want, err)
	}
}

func TestARowOfALostHistoryGoes(t *testing.T) {
	lost, present := Row{Applied: 9, History: "a.1"}, Row{Applied: 4, History: "b.1"}
	c := newTrio(t)
	c.says("n2", lost)
	c.shows("at first", lost)
	c.others["n2"] = NewTable()
	c.shows("after a restart", Row{Applied: 9, History: "a.1", Unsure: true})
	c.says("n2", present)
	c.shows("with the replica open", present)

	c.says("n3", lost)
	c.shows("with a replica that is further", lost)
	c.up, c.down = []string{"n2"}, []string{"n3"}
	c.shows("while only its node is down", lost)
	present.Applied++
	c.says("n2", present)
	c.shows("once the store continues without it", present)
	c.up, c.down = []string{"n2", "n3"}, nil
	c.shows("when it is back", lost)
	c.up = []string{"n2"}
	c.shows("when it is removed", present)
}

func TestAReplicaThatHasLeftVouchesForNothing(t *testing.T) {
	c, moved := newTrio(t), Row{Applied: 9, History: "b.1"}
	c.says("n2", Row{Applied: 4, History: "a.1"})
	c.says("n3", moved)
	c.shows("during the move", moved)
	c.others["n2"].Withdraw("s", 1)
	c.shows("after it", moved)
	c.others["n3"] = NewTable()
	moved.Unsure = true
	c.shows("once the new replica does not open", moved)
}

func TestReplicasAtOneEntry(t *testing.T) {
	c := newTrio(t)
	c.says("n2", Row{Applied: 4, Bytes: 900})
	c.shows("none knows the history", Row{Applied: 4, Bytes: 900})
	mark := c.cfg.Table.Since(Query{Limit: 9}).Next
	c.says("n3", Row{Applied: 4, Bytes: 900, History: "a.1"})
	c.shows("one knows the history", Row{Applied: 4, Bytes: 900, History: "a.1"})
	for _, bytes := range []int64{100, 200} {
		c.says("n3", Row{Applied: 4, Bytes: bytes, History: "a.1"})
		c.shows("the size changes", Row{Applied: 4, Bytes: bytes, History: "a.1"})
	}
	if rows := c.cfg.Table.Since(Query{After: mark, Limit: 9}).Rows; len(rows) > 0 {
		t.Errorf("a reader of heads is told of a size or a history: %+v", rows[0])
	}
	c.says("n2", Row{Applied: 4, Bytes: 200, History: "b.1"})
	c.shows("they contradict each other", Row{Applied: 4, Bytes: 200, Unsure: true})
}

func TestALateAnswerChangesNothing(t *testing.T) {
	table := NewTable()
	page := func(process, change uint64) Page {
		row := &Row{Store: "s", Incarnation: 1, Applied: 10*process + change}
		return Page{Rows: []*Row{row}, Next: Mark{process, change}, End: true}
	}
	table.take("n2", Mark{}, page(5, 1))
	table.take("n2", Mark{5, 1}, page(3, 2)) // n2 has restarted
	table.take("n2", Mark{5, 1}, page(3, 1))
	if taken := table.take("n2", Mark{5, 1}, page(5, 2)); taken || table.Find("s").Applied != 32 {
		t.Errorf("the table has %+v", table.Find("s"))
	}
}
