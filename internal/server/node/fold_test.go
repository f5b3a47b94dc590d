package node

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestAThousandStoresHideNothing: a message that a thousand stores log at once is folded into a few lines,
// and all other messages are kept.
func TestAThousandStoresHideNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := fold(slog.New(slog.NewTextHandler(&out, nil)))
		for i := range 1000 {
			store := fmt.Sprintf("s%d", i)
			log.Warn("it moves", "store", store)
			log.With("store", store).Info("it has moved")
			log.Debug("not wanted", "store", store)
		}
		for range 50 {
			log.Warn("a member is down", "member", "n2")
			log.Error("a replica is damaged", "store", "s1")
		}
		time.Sleep(2 * foldFor) // in virtual time
		synctest.Wait()
		for text, want := range map[string]int{
			`msg="it moves"`: 11, `msg="it has moved"`: 11, "more_stores=990": 2, "not wanted": 0,
			"a member is down": 50, "a replica is damaged": 50,
		} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%q is there %d times, want %d", text, got, want)
			}
		}
		out.Reset()
		log.Warn("it moves", "store", "s1") // later: the count starts over
		time.Sleep(2 * foldFor)             // in virtual time
		synctest.Wait()
		if got := strings.Count(out.String(), "\n"); got != 1 {
			t.Errorf("one line has become %d:\n%s", got, &out)
		}
	})
}

func TestNothingIsFoldedForDebug(t *testing.T) {
	var out bytes.Buffer
	log := fold(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})))
	for range 100 {
		log.Info("it moves", "store", "s")
	}
	if got := strings.Count(out.String(), "it moves"); got != 100 {
		t.Errorf("%d lines, want 100", got)
	}
}
