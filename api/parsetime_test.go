package api

import (
	"testing"
	"time"
	_ "time/tzdata" // for a machine without time zone files
)

func TestParseTime(t *testing.T) {
	paris, err := time.LoadLocation("Europe/Paris")
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range []struct {
		text, want string // in UTC; empty if refused
		here       *time.Location
	}{
		{"2019-08-07T06:05:04Z", "2019-08-07T06:05:04Z", nil},
		{"2019-08-07T06:05:04.123456789+02:00", "2019-08-07T04:05:04.123456789Z", nil},
		{"2019-08-07t06:05:04z", "2019-08-07T06:05:04Z", nil},
		{"1985-04-12 23:20:50.52Z", "1985-04-12T23:20:50.52Z", nil},
		{"2016-12-31T23:59:60Z", "2016-12-31T23:59:59.999999Z", nil}, // RFC 3339, 5.8
		{"1990-12-31T15:59:60-08:00", "1990-12-31T23:59:59.999999Z", nil},
		{"2016-12-31 23:59:60.5+00", "2016-12-31T23:59:59.999999Z", nil},
		{"2016-12-31T12:30:60Z", "", nil},
		{"2016-12-31T23:59:61Z", "", nil},
		{"2019-08-07 06:05:04.123456+00", "2019-08-07T06:05:04.123456Z", nil}, // PostgreSQL
		{"2019-08-07 06:05:04+05:30", "2019-08-07T00:35:04Z", nil},
		{"1880-01-01 00:09:21+00:09:21", "1880-01-01T00:00:00Z", nil},
		{"2019-08-07 06:05:04 -0700", "2019-08-07T13:05:04Z", nil},
		{"2019-08-07 06:05:04.5 +0200 CEST", "2019-08-07T04:05:04.5Z", nil},
		{"2019-08-07 06:05:04 UTC", "2019-08-07T06:05:04Z", nil},
		{"2019-08-07 06:05:04 CEST", "", nil},
		{"2019-08-07 06:05:04 CEST", "2019-08-07T04:05:04Z", paris},
		{"2019-08-07T06:05:04,123456789+00:00", "2019-08-07T06:05:04.123456789Z", nil}, // date -Ins
		{"2019-08-07 06:05+02", "2019-08-07T04:05:00Z", nil},
		{"Wed Aug  7 06:05:04 UTC 2019", "2019-08-07T06:05:04Z", nil}, // date
		{"Wed Aug  7 06:05:04 AM UTC 2019", "2019-08-07T06:05:04Z", nil},
		{"Wed Aug  7 06:05:04 EST 2019", "", nil},
		{"Wed, 07 Aug 2019 06:05:04 +0200", "2019-08-07T04:05:04Z", nil}, // date -R
		{"2019-08-07 06:05:04", "", nil},
		{"2019-08-07 06:05:04", "2019-08-07T04:05:04Z", paris},
		{"2019-08-07T06:05", "2019-08-07T04:05:00Z", paris},
		{"2019-08-07", "2019-08-06T22:00:00Z", paris},
		{"2019-08-07", "", nil},
		{"2019-02-30T00:00:00Z", "", nil},
		{"infinity", "", nil}, {"", "", paris}, {"07.08.2019", "", paris}, {"1565157904", "", paris},
	} {
		got, ok := ParseTime(r.text, r.here)
		if ok != (r.want != "") || ok && got.UTC().Format(time.RFC3339Nano) != r.want {
			t.Errorf("%q: %v, %v; want %q", r.text, got.UTC(), ok, r.want)
		}
	}
}

// Every time field of a request accepts the same formats. Strings in event data are left unchanged.
func TestTimesOfRequests(t *testing.T) {
	const text, want = "2019-08-07 06:05:04.5+02", "2019-08-07T04:05:04.5Z"
	var a AppendRequest
	err := Unmarshal([]byte(`{"events": [{"type":"T","time":"`+text+`","data":{"time":"`+text+
		`"}}, {"type":"T","time":"2016-12-31T23:59:60Z"}]}`), &a)
	if err != nil || a.Events[0].Time.UTC().Format(time.RFC3339Nano) != want ||
		string(a.Events[0].Data) != `{"time":"`+text+`"}` || a.Events[1].Time.Year() != 2016 {
		t.Errorf("append: %+v, %v", a, err)
	}
	var r ReadAllRequest
	if err := Unmarshal([]byte(`{"from_time":"`+text+`"}`), &r); err != nil ||
		r.FromTime.UTC().Format(time.RFC3339Nano) != want {
		t.Errorf("read: %+v, %v", r, err)
	}
	for _, wrong := range []string{`{"from_time":"2019-08-07"}`, `{"from_time":"` + text + `","colour":1}`} {
		if err := Unmarshal([]byte(wrong), &r); err == nil {
			t.Errorf("%s is taken", wrong)
		}
	}
}
