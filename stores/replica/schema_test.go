package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/schema"
)

// TestARetryAcrossAChangeOfSchema: no append is refused for good whose first try is written, or still may be.
func TestARetryAcrossAChangeOfSchema(t *testing.T) {
	s := openLone(t, options{})
	text := func(id string) *Append {
		return &Append{Stream: "a", Expected: api.ExpectAny, Events: []api.NewEvent{{ID: id, Type: "T", Data: []byte(`"x"`)}}}
	}
	if _, err := s.Append(text("written")); err != nil {
		t.Fatal(err)
	}
	resume, answered := s.PauseWrites(), make(chan *api.Error, 1)
	if err := s.Begin(text("under way"), func(_ any, err *api.Error) { answered <- err }); err != nil {
		t.Fatal(err)
	}
	s.host.Schemas.Publish(schema.NewTable().With(api.SchemaRecord{
		Name: "s", Stores: []string{"*"}, Schema: []byte(`{"properties":{"T":{"type":"integer"}}}`),
	}), 1)

	if _, err := s.Append(text("under way")); !errors.Is(err, api.ErrRateLimited) {
		t.Errorf("a retry while its first try is under way: %v", err)
	}
	resume()
	if err := <-answered; err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"written", "under way"} {
		if res, err := s.Append(text(id)); err != nil || !res.Duplicate {
			t.Errorf("a retry of %s: %+v, %v", id, res, err)
		}
	}

	// Appends that have passed this version leave no doubt.
	defer s.PauseWrites()()
	fitting := text("fitting")
	fitting.Events[0].Data = []byte("1")
	if err := s.Begin(fitting, func(any, *api.Error) {}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Append(text("new")); !errors.Is(err, api.ErrSchemaViolation) {
		t.Errorf("a new append: %v", err)
	}
}

func TestWhatComesBeforeACheck(t *testing.T) {
	s, lags := openLone(t, options{}), true
	s.host.Schemas.Lags = func() bool { return lags }
	misfit := &Append{Stream: "a", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", Data: []byte(`"x"`)}}}
	if _, err := s.Append(misfit); !errors.Is(err, api.ErrNotReady) {
		t.Errorf("at a leader that lacks a schema: %v", err)
	}

	lags = false
	s.host.Schemas.Publish(schema.NewTable().With(api.SchemaRecord{
		Name: "s", Stores: []string{"*"}, Schema: []byte(`{"properties":{"T":{"type":"integer"}}}`),
	}), 1)
	now := s.host.Now()
	s.host.Now = func() time.Time { return now }
	s.SetLimits(api.Limits{MaxAppendsPerSecond: 1})
	for _, want := range []error{api.ErrSchemaViolation, api.ErrRateLimited} {
		if _, err := s.Append(misfit); !errors.Is(err, want) {
			t.Errorf("with a limited rate: %v, want %v", err, want)
		}
	}
}
