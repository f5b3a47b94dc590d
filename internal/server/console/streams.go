package console

import (
	"strings"

	"github.com/quorate/quorate/api"
)

type streamsData struct {
	*api.StreamsResponse
	Prefix string
}

func streamsPage(v *visit) (any, error) {
	if err := v.openStore(); err != nil {
		return nil, err
	}
	v.Title = "Streams"
	prefix := strings.Trim(v.Param("q"), " *")
	res, err := v.store.StreamsPage(v.ctx,
		api.StreamsRequest{ReadOptions: v.options, Prefix: prefix, After: v.Param("after"), Limit: pageSize})
	return streamsData{res, prefix}, err
}

type streamData struct {
	List         *listing
	State        *api.StreamState // nil while the store has no leader
	Snapshot     *api.Snapshot
	Kept, Custom *body // the snapshot's data, and the stream's own metadata
}

func streamPage(v *visit) (_ any, err error) {
	if err := v.openStore(); err != nil {
		return nil, err
	}
	name := v.Param("name")
	if err := api.CheckStreamName(name); err != nil {
		return nil, err
	}
	v.Title = name
	d, s := new(streamData), search{visit: v, request: api.SearchRequest{Stream: name}}
	if d.List, err = s.run(); err != nil || v.Stale {
		return d, err
	}
	if d.State, err = v.store.StreamState(v.ctx, name); err != nil {
		return nil, err
	}
	d.Custom = bodyOf("Metadata", d.State.Custom, nil, "")
	// List first, since asking for a snapshot that does not exist would count as an error.
	if kept, err := v.store.Snapshots(v.ctx, name); err != nil || len(kept) == 0 {
		return d, err
	}
	if d.Snapshot, err = v.store.Snapshot(v.ctx, name); err != nil {
		return nil, err
	}
	d.Kept = bodyOf("Snapshot", d.Snapshot.Data, d.Snapshot.DataBase64, v.To("download", "snapshot", name))
	return d, nil
}

// Following counts the events that are not in the snapshot.
func (d *streamData) Following() int64 { return max(d.State.Version-int64(d.Snapshot.Version), 0) }

// MaxAgeMS is the stream's max_age.
func (d *streamData) MaxAgeMS() int { return int(min(d.State.MaxAge, 9e9) * 1000) }
