package client_test

import (
	"errors"
	"reflect"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestIDOfAnotherChange: an id belongs to one request. If that request is sent again, it gets its first
// result. A different request with the id is refused, and changes nothing.
func TestIDOfAnotherChange(t *testing.T) {
	ctx, cl := ctxFor(t), cluster.Client()
	kept := newStore(t, "kept").Name()
	put := func(description string) api.StoreChange {
		return api.StoreChange{Store: kept, Put: &api.StorePut{Options: &api.StoreOptions{Description: description}}}
	}
	request := api.ConfigTxnRequest{RequestID: "id-" + kept, Changes: []api.StoreChange{put("tea")}}
	first, err := cl.ChangeStoresOnce(ctx, request)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := cl.ChangeStoresOnce(ctx, request); err != nil || !reflect.DeepEqual(again, first) {
		t.Errorf("the same again: %+v, %v", again, err)
	}
	for what, changes := range map[string][]api.StoreChange{
		"a deletion":    {{Store: kept, Delete: true}},
		"other options": {put("pots")}, "one more store": {put("tea"), {Store: kept + "-2", Put: &api.StorePut{}}},
		"another store": {{Store: kept + "-2", Put: &api.StorePut{}}},
	} {
		request.Changes = changes
		if res, err := cl.ChangeStoresOnce(ctx, request); !errors.Is(err, api.ErrEventIDConflict) {
			t.Errorf("%s under the same id: %+v, %v", what, res, err)
		}
	}
	// A node judges a submission by what it knows, without asking the leader.
	testcluster.Eventually(t, "the change at this node", func() error {
		record, err := cl.LocalStoreRecord(ctx, kept)
		if err == nil && record.Options.Description != "tea" {
			err = errors.New("it has the earlier record")
		}
		return err
	})
	if res, err := cl.SubmitDeleteStore(ctx, kept,
		api.ConfigSubmitDeleteRequest{RequestID: request.RequestID}); !errors.Is(err, api.ErrEventIDConflict) {
		t.Errorf("a submission under the same id: %+v, %v", res, err)
	}
	if record, err := cl.StoreRecord(ctx, kept); err != nil || record.Options.Description != "tea" {
		t.Errorf("the store is %+v, %v", record, err)
	}
	gone, err := cl.ChangeStores(ctx, api.StoreChange{Store: kept, Delete: true, ExpectedVersion: new(int64)})
	if !errors.Is(err, api.ErrWrongVersion) { // the record was changed once, so version 0 is stale
		t.Errorf("delete at version 0: %+v, %v", gone, err)
	}
}
