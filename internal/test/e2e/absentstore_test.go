package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAViewOfADeletedStoreBacksOff: it asks about every five seconds.
func TestAViewOfADeletedStoreBacksOff(t *testing.T) {
	virtual(t, never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		s.create("shop", api.StoreOptions{})
		nc := s.Connect()
		view := &client.View{Store: client.New(nc).Store("shop"), Apply: func(context.Context, client.Batch) error { return nil }}
		s.must(nil, view.CatchUp(patiently(t)))
		s.must(s.cl.DeleteStore(patiently(t), "shop", api.ConfigDeleteRequest{}))
		minute, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		before := nc.Stats().OutMsgs
		err := view.Run(minute)
		if asked := nc.Stats().OutMsgs - before; minute.Err() == nil || asked < 12 || asked > 40 {
			t.Errorf("%d requests in a minute, and then %v", asked, err)
		}
	})
}
