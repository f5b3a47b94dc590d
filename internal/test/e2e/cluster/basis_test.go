package cluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func counters(st *client.Store) *client.Aggregates[int] {
	return &client.Aggregates[int]{
		Store: st, SnapshotEvery: 2, Evolve: func(n int, _ api.Event) (int, error) { return n + 1, nil },
	}
}

func increment() []api.NewEvent { return []api.NewEvent{{Type: "T"}} }

// TestAWriteOnEventsThatAreLost: the store goes back in time, and other events take the version and the position.
func TestAWriteOnEventsThatAreLost(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.run("store", "create", "seats")
		s.run("append", "seats", "a", "T", "0")
		restore := s.snapshotMachines(s.Nodes...)
		connect := func(n int) *client.Store { return client.New(s.Nodes[n].Connect()).Store("seats") }

		saved, err := counters(connect(0)).Update(e2e.Patiently(t), "a",
			func(int) ([]api.NewEvent, error) { return increment(), nil })
		s.Must(nil, err)
		loaded, err := counters(connect(1)).Load(e2e.Patiently(t), "a")
		s.Must(nil, err)
		lost, err := connect(2).HistoryAt(e2e.Patiently(t), 2)
		s.Must(nil, err)
		restore()
		s.WaitReady()
		s.run("append", "seats", "a", "Other", "0")
		present, err := connect(2).HistoryAt(e2e.Patiently(t), 2)
		s.Must(nil, err)

		const event = `"events":[{"stream":"a","type":"T"}]`
		const after = `{` + event + `,"conditions":[{"query":{"items":[{"types":["Sold"]}]},"after":2}]}`
		for i, n := range s.Nodes { // two of them forward
			for _, g := range []*client.Aggregate[int]{saved, loaded} {
				_, err := counters(connect(i)).Save(e2e.Patiently(t), g, increment()...)
				if !errors.Is(err, api.ErrWrongVersion) {
					t.Fatalf("%s saves a lost state: %v", n.Name, err)
				}
			}
			_, err := connect(i).Append(e2e.Patiently(t), "b", increment(), client.Any, loaded.Unchanged())
			if !errors.Is(err, api.ErrPositionUnknown) {
				t.Fatalf("%s takes a lost state for unchanged: %v", n.Name, err)
			}
			for verb, payload := range map[string]string{
				"append.a":   `{` + event + `,"expected_version":1}`,
				"append.b":   `{"events":[{"type":"T"}],"conditions":[{"stream":"a","version":1}]}`,
				"append":     after,
				"appends":    `{"appends":[` + after + `]}`,
				"snapshot.a": `{"version":1,"data":1}`,
				"truncate.a": `{"before":1,"expected_version":1}`,
				"metadata.a": `{"max_count":1,"expected_version":1}`,
				"delete.a":   `{"expected_version":1}`,
				"erase.a":    `{"expected_version":1}`,
			} {
				_, err := e2e.Request[api.Reply](t, s.At(n), "es.seats.write."+verb, payload,
					"Store-History", fmt.Sprint(present, ", ", lost))
				if err := e2e.WantError(err, api.ErrPositionUnknown); err != nil {
					t.Fatalf("%s at %s: %v", verb, n.Name, err)
				}
			}
		}
		for _, n := range s.Nodes {
			res, refused := e2e.Request[api.AppendSeveralResponse](t, s.At(n), "es.seats.write.append", after,
				"Store-History", string(present))
			if refused != nil {
				t.Fatalf("%s refuses the present history: %v", n.Name, refused)
			}
			if want, _ := connect(0).HistoryAt(e2e.Patiently(t), res.Position); !want.Same(res.History) {
				t.Errorf("the reply of %s has the history %q, want %q", n.Name, res.History, want)
			}
		}
	})
}

// TestADecisionOnEventsThatAreLost: the store goes back in time while the decision is made.
func TestADecisionOnEventsThatAreLost(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		s.run("store", "create", "seats")
		restore := s.snapshotMachines(s.Nodes...)
		s.run("append", "seats", "a", "Released", "0")
		_, _, err := client.Decide(t.Context(), client.New(s.Nodes[0].Connect()).Store("seats"), client.Decision[int]{
			Query: client.SelectAll(), Stream: "a", Evolve: counters(nil).Evolve,
			Decide: func(int) ([]api.NewEvent, error) {
				restore()
				s.WaitReady()
				s.run("append", "seats", "a", "Sold", "0")
				return increment(), nil
			},
		})
		if !errors.Is(err, client.ErrStoreRecreated) {
			t.Errorf("the decision ends with %v", err)
		}
	})
}

// TestAHistoryOutlivesItsEvents: nothing but going back in time makes a write's history unknown.
func TestAHistoryOutlivesItsEvents(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.run("store", "create", "s")
		st, leader := client.New(s.Nodes[0].Connect()).Store("s"), s.Nodes[1]
		add := func(int) ([]api.NewEvent, error) { return increment(), nil }
		for stream, c := range map[string]struct {
			verb, payload string
			want          error
		}{
			"cut":     {"truncate", `{"before":3}`, nil},
			"deleted": {"delete", ``, nil},
			"hard":    {"delete", `{"hard":true}`, api.ErrStreamDeleted},
			"erased":  {"erase", ``, api.ErrStreamDeleted},
		} {
			var g *client.Aggregate[int]
			for range 3 {
				var err error
				g, err = counters(st).Update(e2e.Patiently(t), stream, add)
				s.Must(nil, err)
			}
			s.Asks(leader, "s.write."+c.verb+"."+stream, c.payload)
			switch stream {
			case "erased":
				s.run("stream", "erase", "s", stream) // waits until the name has left the files
			case "cut":
				s.Must(counters(st).Update(e2e.Patiently(t), stream, add))
				s.Asks(leader, "s.write.truncate.cut", `{"before":4}`)
				g, _ = counters(st).Load(e2e.Patiently(t), stream)
			}
			if _, err := counters(st).Save(e2e.Patiently(t), g, increment()...); !errors.Is(err, c.want) {
				t.Errorf("%s: %v, want %v", stream, err, c.want)
			}
		}

		var writers sync.WaitGroup // so many that their appends share requests
		for i := range 40 {
			writers.Go(func() {
				ctx := t.Context()
				g, err := counters(st).Load(ctx, fmt.Sprint("many-", i))
				for n := 0; n < 5 && err == nil; n++ {
					_, err = counters(st).Save(ctx, g, increment()...)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
	})
}

// TestTwoClustersRestoreOneBackup: a reader of one copy cannot continue in the other, and one of the original can.
func TestTwoClustersRestoreOneBackup(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "s.backup")
		original := newSleepers(t, testcluster.Start(t, 1))
		original.run("store", "create", "s")
		original.run("append", "s", "a", "T", "0")
		original.run("backup", "s", file)
		kept := uint64(0)
		for range 2 {
			s := newSleepers(t, testcluster.Start(t, 1))
			s.run("restore", "s", file) // a rehearsal
			s.Asks(s.Nodes[0], "config.write.delete.s", "")
			s.run("restore", "s", file)
			s.run("append", "s", "a", "T", "0")
			read := func(after, incarnation uint64) (*api.ReadResponse, *api.Error) {
				return e2e.Request[api.ReadResponse](t, s.At(s.Nodes[0]), "es.s.read.all",
					fmt.Sprintf(`{"after":%d,"incarnation":%d}`, after, incarnation))
			}
			if _, err := read(2, kept); kept > 0 && !errors.Is(err, api.ErrPositionUnknown) {
				t.Errorf("the reader of the other copy gets %v", err)
			}
			page, err := read(1, 1)
			if err != nil || len(page.Events) != 1 {
				t.Fatalf("the reader of the original gets %+v, %v", page, err)
			}
			kept = page.Incarnation
		}
		_, err := e2e.Request[api.Reply](t, original.At(original.Nodes[0]), "es.s.write.append.a",
			`{"events":[{"type":"T"}]}`, "Store-Incarnation", fmt.Sprint(kept))
		if !errors.Is(err, api.ErrPositionUnknown) {
			t.Errorf("the writer of a copy gets %v from the original", err)
		}
	})
}

// TestAKeyWithAnotherNumberOfEvents: the ids differ, so only a warning can show it.
func TestAKeyWithAnotherNumberOfEvents(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.run("store", "create", "s")
		const one, two = `{"events":[{"type":"A"}]}`, `{"events":[{"type":"A"},{"type":"B"}]}`
		for _, n := range s.Nodes {
			for _, c := range []struct {
				key, stream, payload string
				warns                bool
			}{
				{"grows", "a", one, false}, {"grows", "a", one, false}, {"grows", "a", two, true},
				{"shrinks", "a", two, false}, {"shrinks", "a", one, true},
				{"apart", "a", one, false}, {"apart", "b", two, false},
			} {
				m := e2e.RequestMsg(t, s.At(n), "es.s.write.append."+c.stream, c.payload, "Nats-Msg-Id", n.Name+c.key)
				if got := m.Header.Get(api.HeaderWarning); strings.Contains(got, "number of events") != c.warns {
					t.Errorf("%s, %+v: %s", n.Name, c, m.Data)
				}
			}
		}
	})
}

// TestGuardsOfAStoresRemoval: none that does not protect the store is taken without a word.
func TestGuardsOfAStoresRemoval(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.run("store", "create", "s")
		for _, header := range [][]string{{"Store-Incarnation", "7"}, {"Store-History", "0123456789abcdef"}} {
			_, err := e2e.Request[api.Reply](t, s.At(s.Nodes[0]), "es.config.submit.delete.s", "", header...)
			if !errors.Is(err, api.ErrBadRequest) {
				t.Errorf("a submission with %s gets %v", header[0], err)
			}
		}
		for _, n := range s.Nodes {
			for key, warns := range map[string]bool{"first": false, "second": true} {
				e2e.RequestMsg(t, s.At(n), "es.config.write.erase.s", "", "Nats-Msg-Id", "first")
				m := e2e.RequestMsg(t, s.At(n), "es.config.write.erase.s", "", "Nats-Msg-Id", key)
				if strings.Contains(m.Header.Get(api.HeaderWarning), "not remembered") != warns {
					t.Errorf("%s answers the %s erasure with %s", n.Name, key, m.Data)
				}
			}
		}
	})
}
