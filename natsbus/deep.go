package natsbus

import (
	"encoding/base64"
	"encoding/json"
	"fmt"

	"github.com/quorate/quorate/api"
)

// flatten changes a reply so that it carries data deeper than api.MaxDepth as bytes. Data of 0.3.0: that
// release accepted such data, and one such event would keep readers from decoding its whole page.
func flatten(reply any) {
	switch r := reply.(type) {
	case *api.ReadResponse:
		flattenSnapshot(r.Snapshot)
		for i := range r.Events {
			flattenData(&r.Events[i].Data, &r.Events[i].DataBase64)
		}
	case *api.SubscriptionFetchResponse:
		for i := range r.Events {
			flattenData(&r.Events[i].Data, &r.Events[i].DataBase64)
		}
	case *api.FetchResponse:
		for i := range r.Events {
			flattenData(&r.Events[i].Data, &r.Events[i].DataBase64)
		}
	case *api.ParkedResponse:
		for i := range r.Events {
			flattenData(&r.Events[i].Data, &r.Events[i].DataBase64)
		}
	case *api.SnapshotResponse:
		flattenSnapshot(r.Snapshot)
	}
}

func flattenData(data *json.RawMessage, binary *[]byte) {
	if api.TooDeep(*data) {
		*data, *binary = nil, *data
	}
}

// flattenSnapshot flattens a snapshot's data, and wraps its metadata, which has to stay an object. An event's
// metadata cannot be too deep, because an append nests it as deeply as a page does.
func flattenSnapshot(s *api.Snapshot) {
	if s == nil {
		return
	}
	flattenData(&s.Data, &s.DataBase64)
	if api.TooDeep(s.Metadata) {
		s.Metadata = fmt.Appendf(nil, `{"metadata_base64":"%s"}`, base64.StdEncoding.EncodeToString(s.Metadata))
	}
}
