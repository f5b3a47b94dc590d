package client_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

func TestFailGivesAReason(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "fail")
	reasons := []error{
		errors.New("no such address"), errors.New("x" + strings.Repeat("é", api.MaxReason)), errors.New("a\xffb"), nil,
	}
	want := []string{"no such address", "x" + strings.Repeat("é", api.MaxReason/2-1), "a\uFFFDb", "not acknowledged"}
	appendTo(t, st, numbered(1, len(reasons))...)
	sub := st.Subscription("s")
	_, err := sub.Create(ctx, api.SubscriptionConfig{MaxAttempts: 1})
	noError(t, err)
	for m, err := range sub.Messages(ctx, client.ConsumeOptions{}) {
		noError(t, err)
		noError(t, m.Fail(0, reasons[m.Position-1]))
		if int(m.Position) == len(reasons) {
			break
		}
	}
	page, err := sub.ParkedPage(ctx, 0, 10)
	noError(t, err)
	var got []string
	for _, p := range page.Events {
		got = append(got, p.Reason)
	}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
