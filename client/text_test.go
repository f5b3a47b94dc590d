package client_test

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

func TestStringsThatAreNotUTF8AreNotSent(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "latin1")
	const broken = "b\xe4r"
	refused := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, api.ErrBadRequest) && !errors.Is(err, api.ErrBadName) {
			t.Errorf("%s: %v", what, err)
		}
	}
	for what, e := range map[string]api.NewEvent{
		"an id":    {Stream: "s", ID: broken, Type: "T"},
		"a type":   {Stream: "s", Type: broken},
		"a tag":    {Stream: "s", Type: "T", Tags: []string{broken}},
		"a stream": {Stream: broken, Type: "T"},
	} {
		_, err := st.AppendSeveral(ctx, []api.NewEvent{e})
		refused(what, err)
	}
	_, err := st.Subscription("s").Create(ctx, api.SubscriptionConfig{Description: broken})
	refused("a description", err)

	// U+FFFD itself is a character like any other, and a trace never makes an append fail.
	traced := client.WithTrace(ctx, client.Trace{Correlation: broken, Causation: "c"})
	res, err := st.Append(traced, "s", []api.NewEvent{{ID: "b\ufffdr", Type: "T"}}, client.NoStream)
	noError(t, err)
	if res.Position != 1 || res.Duplicate {
		t.Errorf("the first valid append: %+v", res)
	}
	for e, err := range st.ReadAll(ctx, client.ReadOptions{}) {
		noError(t, err)
		if got := client.TraceOf(e); got != (client.Trace{Causation: "c"}) {
			t.Errorf("the event has the trace %+q", got)
		}
	}
}
