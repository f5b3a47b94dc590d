package sink

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

func TestReadyMeansProgress(t *testing.T) {
	m, read := &Monitor{Store: "shop"}, client.ViewStatus{CaughtUp: true, Heard: time.Now()}
	m.Works(func() client.ViewStatus { return read })
	is := func(ready bool, reason string) {
		t.Helper()
		if s := m.Status(); s.Ready != ready || !strings.Contains(s.Reason, reason) {
			t.Errorf("%+v, want %t and %q", s, ready, reason)
		}
	}
	is(true, "")
	read.Heard = time.Now().Add(-2 * SilentAfter)
	is(false, "nothing was read from store shop")
	read, m.since = client.ViewStatus{}, time.Now().Add(-SilentAfter)
	is(false, "store shop does not answer")
	m.HeldUp("a lock")
	is(false, "a lock")
	m.StandsBy()
	is(false, "a lock")
	m.HeldUp("")
	is(true, "")
}

func TestOnlyARefusedReportBlamesTheRole(t *testing.T) {
	for err, blames := range map[error]bool{
		api.ErrForbidden: true, api.ErrOutcomeUnknown: false, api.ErrNotLeader: false, context.DeadlineExceeded: false,
	} {
		var log strings.Builder
		(&Monitor{Log: slog.New(slog.NewTextHandler(&log, nil))}).Reported(err)
		if strings.Contains(log.String(), "the role consumer") != blames {
			t.Errorf("%v: %s", err, &log)
		}
	}
}
