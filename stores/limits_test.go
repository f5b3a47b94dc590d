package stores

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// TestChangesThatAreThereInAFullStore: a change other than an append is checked against the limits only if it
// would write something. So every consumer may create its subscription when it starts, and a client that lost
// a reply may send its change again.
func TestChangesThatAreThereInAFullStore(t *testing.T) {
	_, s := openLone(t, Config{})
	if err := appendTo(s, "cart", "", 1); err != nil {
		t.Fatal(err)
	}
	var a storetest.Answers
	create := func(config api.SubscriptionConfig) (*api.SubscriptionCreateResponse, *api.Error) {
		if err := config.Complete(""); err != nil {
			t.Fatal(err)
		}
		return storetest.Ask[api.SubscriptionCreateResponse](&a, func(done replica.Done) *api.Error {
			return s.CreateSubscription("mail", config, done)
		})
	}
	metadata := func(custom string) (*api.StreamStateResponse, *api.Error) {
		return storetest.Ask[api.StreamStateResponse](&a, func(done replica.Done) *api.Error {
			return s.PutStreamMetadata("cart", api.StreamMetadataRequest{Custom: []byte(custom)}, done)
		})
	}
	snapshot := func(r api.SnapshotPutRequest) (*api.SnapshotPutResponse, *api.Error) {
		return storetest.Ask[api.SnapshotPutResponse](&a, func(done replica.Done) *api.Error {
			return s.PutSnapshot("cart", r, done)
		})
	}
	first := func(what string, err *api.Error) {
		t.Helper()
		if err != nil {
			t.Fatal(what, err)
		}
	}
	_, err := create(api.SubscriptionConfig{})
	first("create", err)
	_, err = metadata(`{"a": 1}`)
	first("metadata", err)
	_, err = snapshot(api.SnapshotPutRequest{Data: []byte("1")})
	first("snapshot", err)
	s.SetLimits(api.Limits{MaxBytes: 1})
	if r, err := create(api.SubscriptionConfig{}); err != nil || r.Created {
		t.Errorf("create again: %+v, %v", r, err)
	}
	if _, err := create(api.SubscriptionConfig{Ordered: true}); !errors.Is(err, api.ErrSubscriptionExists) {
		t.Errorf("create another one of the name: %v", err)
	}
	if r, err := metadata(`{"a":1}`); err != nil || r.Changed {
		t.Errorf("metadata again: %+v, %v", r, err)
	}
	if r, err := snapshot(api.SnapshotPutRequest{Data: []byte("1")}); err != nil || !r.Replaced {
		t.Errorf("snapshot again: %+v, %v", r, err)
	}
	if _, err := metadata(`{"a":2}`); !errors.Is(err, api.ErrStoreFull) {
		t.Errorf("other metadata: %v", err)
	}
	for _, r := range []api.SnapshotPutRequest{
		{Data: []byte("2")},
		{DataBase64: []byte("1")},
		{Data: []byte("1"), Type: "T"},
		{Data: []byte("1"), Metadata: []byte(`{}`)},
	} {
		if _, err := snapshot(r); !errors.Is(err, api.ErrStoreFull) {
			t.Errorf("another snapshot, %+v: %v", r, err)
		}
	}
}
