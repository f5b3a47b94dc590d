package replica

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// Appends that begin together take effect in their order, and each has its own outcome.
func TestBeginAll(t *testing.T) {
	s := openLone(t, options{})
	far := time.Now().Add(3 * api.MaxAhead)
	one := func(expected int64, e api.NewEvent) *Append {
		return &Append{Stream: "s", Expected: expected, Events: []api.NewEvent{e}}
	}
	rows := []struct {
		append *Append
		want   *api.Error
	}{
		{one(-1, api.NewEvent{ID: "a", Type: "T"}), nil},
		{one(-1, api.NewEvent{ID: "b", Type: "T"}), api.ErrWrongVersion},
		{one(0, api.NewEvent{ID: "c", Type: "T", Time: &far}), api.ErrBadRequest},
		{one(0, api.NewEvent{ID: "d", Type: "T"}), nil},
		{one(-1, api.NewEvent{ID: "a", Type: "T"}), nil}, // sent twice
	}
	type told struct {
		i     int
		reply any
		err   *api.Error
	}
	outcomes := make(chan told, len(rows))
	var all []*Append
	for _, row := range rows {
		all = append(all, row.append)
	}
	if err := s.BeginAll(all, func(i int, reply any, err *api.Error) { outcomes <- told{i, reply, err} }); err != nil {
		t.Fatal(err)
	}
	versions := make([]int, len(rows))
	for range rows {
		o := <-outcomes
		if want := rows[o.i].want; want == nil && o.err != nil || want != nil && !errors.Is(o.err, want) {
			t.Errorf("append %d: %v, want %v", o.i, o.err, want)
		}
		if res, ok := o.reply.(*api.AppendResponse); ok {
			versions[o.i] = int(res.Version)
		}
	}
	if !slices.Equal(versions, []int{0, 0, 0, 1, 0}) {
		t.Errorf("versions are %v", versions)
	}
	if err := s.BeginAll(nil, nil); err != nil {
		t.Errorf("none at all: %v", err)
	}
}

// Appends that came together share an entry, and none of them is refused alone because the leadership moves.
func TestBatcherTakesAllOrNone(t *testing.T) {
	d := newHeldBatcher()
	outcomes := make(chan *api.Error, 3)
	group := func() (ps []*pending) {
		for range 3 {
			cmd := fsm.Append{Stream: "s", Expected: api.ExpectAny, Events: []fsm.EventRecord{{ID: "1", Type: "T"}}}
			ps = append(ps, &pending{
				body: cmd.Body(), stream: "s", done: func(_ any, err *api.Error) { outcomes <- err },
			})
		}
		return ps
	}
	d.add(group()...)
	first := d.next(t, 3)
	d.now = func() uint64 { return 1 } // another term
	d.add(group()...)
	for range 3 {
		if err := <-outcomes; !errors.Is(err, api.ErrNoLeader) {
			t.Errorf("behind a change of leadership: %v", err)
		}
	}
	d.gathers(t)
	close(first.commit)
	for range 3 {
		if err := <-outcomes; err != nil {
			t.Error(err)
		}
	}
	d.close()
}
