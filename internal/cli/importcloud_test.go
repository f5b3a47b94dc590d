package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/cli/eventline"
)

func TestImportCloudEvents(t *testing.T) {
	type options = eventline.Options
	for _, row := range []struct {
		name, members string
		options       options
		want          string // in the event as JSON, or in the error
	}{
		{"the subject is the stream", `"subject":"a","data":{"n":9007199254740993}`, options{},
			`{"id":"1","stream":"a","type":"T","data":{"n":9007199254740993},"metadata":{"ce-source":"/till","ce-subject":"a"}}`},
		{"another attribute", `"subject":"a"`, options{StreamAttribute: "source"}, `"stream":"/till"`},
		{"a number", `"partitionkey":17`, options{StreamAttribute: "partitionkey"}, `"stream":"17"`},
		{"one stream for all", `"subject":"a b"`, options{Stream: "all"}, `"stream":"all"`},
		{"text", `"subject":"a","datacontenttype":"text/plain","data":"hi"`, options{}, `"data_base64":"aGk="`},
		{"a time", `"subject":"a","time":"2015-01-02 03:04:05+00"`, options{}, `"time":"2015-01-02T03:04:05Z"`},
		{"null for a time", `"subject":"a","time":null`, options{}, `"ce-subject":"a"}}`},
		{"without times", `"subject":"a","time":"2015-01-02T03:04:05Z","data":"<&>"`, options{NoTimes: true},
			`"data":"<&>","metadata":{"ce-source":"/till","ce-subject":"a"}}`},
		{"a time without a zone", `"subject":"a","time":"2015-01-02T03:04:05"`, options{}, "zone"},
		{"no subject", `"subject":null`, options{}, "--stream-attribute"},
		{"an object for a subject", `"subject":{}`, options{}, "--stream-attribute"},
		{"a subject that is no name", `"subject":"a b"`, options{}, "holds a space"},
		{"another version", `"subject":"a","specversion":"0.3"`, options{}, "1.0 is known"},
	} {
		t.Run(row.name, func(t *testing.T) {
			e, err := eventline.Read(1,
				[]byte(`{"specversion":"1.0","id":"1","source":"/till","type":"T",`+row.members+`}`), row.options)
			raw, _ := api.Marshal(e)
			if got := fmt.Sprint(string(raw), err); !strings.Contains(got, row.want) {
				t.Errorf("got %s, want %s", got, row.want)
			}
		})
	}
	e, err := eventline.Read(1, []byte(`{"stream":"s","type":"T","data":{"specversion":"1.0"}}`), options{})
	if err != nil || e.Stream != "s" || e.Metadata != nil {
		t.Errorf("an event whose data is a CloudEvent: %+v, %v", e, err)
	}
}
