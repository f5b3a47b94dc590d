//go:build !race

package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
)

// withLargeMetadata returns a store whose events are too large for one append to compare, and their ids.
func withLargeMetadata(t *testing.T) (f *FSM, ids []string) {
	const size = 1 << 19
	f, metadata := openNew(t), []byte(`{"a":"`+strings.Repeat("a", size)+`"}`)
	for i := range idWork*recordWork/size + 1 {
		c := cmd("large", api.ExpectAny, fmt.Sprint(i))
		c.Events[0].Metadata, ids = metadata, append(ids, c.Events[0].ID)
		mustApply(t, f, c)
	}
	succeed(t, f.Flush())
	return f, ids
}

// fromSources returns an append of CloudEvents, each from another source.
func fromSources(ids ...string) Append {
	c := Append{Time: testTime, Stream: "readings", Expected: api.ExpectAny}
	for i, id := range ids {
		c.Events = append(c.Events, cloudEvent(id, fmt.Sprint("/sensor/", i), "1", true).Events...)
	}
	return c
}

func TestTheSearchForIDsIsBounded(t *testing.T) {
	f, ids := withLargeMetadata(t)
	most := len(ids) - 1
	refused := func(what string, r AppendResult) {
		t.Helper()
		advice := fmt.Sprintf("at most %d of", most)
		if !refusedAs(r.Err, api.ErrTooLarge) || !strings.Contains(r.Err.Description, advice) {
			t.Errorf("%s: got %+v, want payload_too_large with %q", what, r, advice)
		}
	}
	retry := cmd("large", api.ExpectAny, ids...)
	refused("duplicates", apply(t, f, retry)[0])
	if r := applyDowngraded(t, f, retry); !r.Duplicate {
		t.Errorf("what a member of 0.4.0 answers: %+v", r)
	}
	if r := mustApply(t, f, cmd("large", api.ExpectAny, ids[:most]...))[0]; !r.Duplicate {
		t.Errorf("as many as the error allows: %+v", r)
	}
	other := cmd("other", api.ExpectAny, "foreign")
	other.Events[0].Data = make([]byte, 1<<19)
	mustApply(t, f, other)
	retry.Events[most] = ev("foreign")
	if r := apply(t, f, retry)[0]; !refusedAs(r.Err, api.ErrEventIDConflict) {
		t.Errorf("the size of another stream's event decides the error: %+v", r)
	}

	refused("other events with those ids", apply(t, f, fromSources(ids...))[0])
	if _, conflict, err := f.Repeats(new(fromSources(ids...))); err != nil || !refusedAs(conflict, api.ErrTooLarge) {
		t.Errorf("an append that is over a limit: %v, %v", conflict, err)
	}
	if r := applyDowngraded(t, f, fromSources(ids...)); r.Err != nil || r.Duplicate {
		t.Errorf("what a member of 0.4.0 writes: %+v", r)
	}
}

// The entry may have the data of an erased event, and must be scrubbed from the log.
func TestAnAppendThatIsNotComparedMayNameAnErasure(t *testing.T) {
	f, ids := withLargeMetadata(t)
	mustApply(t, f, cmd("ann", api.ExpectAny, "secret"))
	f.Apply(&raft.Log{
		Index: f.state.applied + 1, Term: f.state.term, Data: EncodeBodies([]Body{ChangeBody(eraseOf("ann"))}),
	})
	r := apply(t, f, cmd("large", api.ExpectAny, append(ids, "secret")...))[0]
	if !refusedAs(r.Err, api.ErrTooLarge) || f.Gone().NamedAt != f.state.applied {
		t.Errorf("%+v at entry %d: %v", f.Gone(), f.state.applied, r.Err)
	}
}

// The outcome of an append must not depend on what a replica has scavenged.
func TestDeletedEventsDoNotCount(t *testing.T) {
	f, ids := withLargeMetadata(t)
	truncate(t, f, "large", uint64(len(ids)))
	mustApply(t, f, cmd("large", api.ExpectAny, ids...), fromSources(ids...))
}

func TestAnIDOfManySourcesIsReadOnce(t *testing.T) {
	f := openNew(t)
	c := cmd("large", api.ExpectAny, "1")
	c.Events[0].Data = []byte(`"` + strings.Repeat("a", 1<<19) + `"`)
	mustApply(t, f, c)
	ids := make([]string, 1000)
	for i := range ids {
		ids[i] = "1"
	}
	mustApply(t, f, fromSources(ids...))
}

// The events of other streams must neither refuse an append, nor show a token for streams their size.
func TestAConfinedAppendCountsNoOtherStream(t *testing.T) {
	f, ids := withLargeMetadata(t)
	c := fromSources(ids...)
	c.Confined = true
	mustApply(t, f, c)
	c = fromSources(ids...)
	c.Confined, c.Stream = true, "large"
	for i := range c.Events {
		c.Events[i].Metadata = []byte(`{"ce-source":"/other"}`)
	}
	if r := apply(t, f, c)[0]; !refusedAs(r.Err, api.ErrTooLarge) {
		t.Errorf("the events of its own stream: %+v", r)
	}
}

func TestAConditionUnpacksNoDeletedEvent(t *testing.T) {
	f, ids := withLargeMetadata(t)
	truncate(t, f, "large", uint64(len(ids)))
	succeed(t, f.read(func(v *readTx) error {
		w, types := work{left: conditionWork}, maxTypes
		q := &api.Query{Items: []api.QueryItem{{Types: []string{"t"}}}}
		position, err := v.last(q, 0, testTime, &w, &types, true)
		if unpacked := v.disk.packed.memory.taken; position > 0 || unpacked > 0 {
			t.Errorf("it finds position %d, and unpacks %d bytes", position, unpacked)
		}
		return err
	}))
}
