package api

import (
	"errors"
	"strings"
	"testing"
)

func TestTransactionsAreChecked(t *testing.T) {
	many := `{"store":"s0","delete":true}`
	for range MaxStoreChanges {
		many += `,{"store":"s0","delete":true}`
	}
	rows := []struct {
		name, request string
		want          *Error
		says          string
	}{
		{"both kinds",
			`{"changes":[{"store":"a","put":{}},{"store":"b","delete":true,"expected_version":3}]}`, nil, ""},
		{"with options and an id",
			`{"request_id":"r-1","changes":[{"store":"a","put":{"options":{"replicas":1}}}]}`, nil, ""},
		{"no changes", `{}`, ErrBadRequest, "at least one"},
		{"too many", `{"changes":[` + many + `]}`, ErrTooLarge, "128"},
		{"neither put nor delete", `{"changes":[{"store":"a","put":{}},{"store":"b"}]}`, ErrBadRequest, "changes[1]"},
		{"both", `{"changes":[{"store":"a","put":{},"delete":true}]}`, ErrBadRequest, "changes[0]"},
		{"a store twice", `{"changes":[{"store":"a","put":{}},{"store":"a","delete":true}]}`,
			ErrBadRequest, "changes[0] already"},
		{"no store", `{"changes":[{"put":{}}]}`, ErrBadName, "changes[0]"},
		{"the cluster itself", `{"changes":[{"store":"config","delete":true}]}`, ErrReservedName, "changes[0]"},
		{"bad options", `{"changes":[{"store":"a","put":{"options":{"replicas":99}}}]}`,
			ErrBadRequest, "options.replicas"},
		{"a bad id", `{"request_id":"a.b","changes":[{"store":"a","put":{}}]}`, ErrBadName, "request_id"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			var q ConfigTxnRequest
			err := Unmarshal([]byte(r.request), &q)
			if err == nil {
				err = q.Check()
			}
			if r.want == nil {
				if err != nil {
					t.Fatal(err)
				}
				return
			}
			if err == nil || !errors.Is(err, r.want) || !strings.Contains(err.Description, r.says) {
				t.Errorf("got %v, want %s with %q", err, r.want.Name, r.says)
			}
		})
	}
}
