package sinks

import (
	"context"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAViewOfADeletedStoreBacksOff: the view retries about every five seconds.
func TestAViewOfADeletedStoreBacksOff(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := e2e.NewSleepers(t, testcluster.Start(t, 1))
		s.Create("shop", api.StoreOptions{})
		nc := s.Connect()
		view := &client.View{
			Store: client.New(nc).Store("shop"), Apply: func(context.Context, client.Batch) error { return nil },
		}
		s.Must(nil, view.CatchUp(e2e.Patiently(t)))
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "shop", api.ConfigDeleteRequest{}))
		minute, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		before := nc.Stats().OutMsgs
		err := view.Run(minute)
		if asked := nc.Stats().OutMsgs - before; minute.Err() == nil || asked < 12 || asked > 40 {
			t.Errorf("%d requests in a minute, and then %v", asked, err)
		}
	})
}
