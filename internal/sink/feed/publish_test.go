package feed

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// newStream returns the empty stream SHOP of a server in this process.
func newStream(t *testing.T) *stream {
	srv, err := server.NewServer(&server.Options{
		DontListen: true, NoSigs: true, NoLog: true, JetStream: true, StoreDir: t.TempDir(),
	})
	must(t, err)
	srv.Start()
	t.Cleanup(func() { srv.Shutdown(); srv.WaitForShutdown() })
	if !srv.ReadyForConnections(time.Minute) {
		t.Fatal("the server does not start")
	}
	nc, err := nats.Connect("", nats.InProcessServer(srv))
	must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	must(t, err)
	s := &stream{JetStream: &JetStream{Stream: "SHOP", To: js, api: newStreamAPI(js, "SHOP")}}
	_, err = s.api.create(t.Context(), jetstream.StreamConfig{Name: "SHOP", Subjects: s.subjects()})
	must(t, err)
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// add publishes a message for each position, as a feed does. For position 0 it publishes a message of another
// program.
func (s *stream) add(t *testing.T, positions ...uint64) {
	c := composer{stream: s.Stream}
	for i, position := range positions {
		m := nats.NewMsg("SHOP.stranger")
		if position > 0 {
			m = c.event(&api.Event{Stream: fmt.Sprint("s", position), Position: position}, uint64(i))
		}
		_, err := s.To.PublishMsg(t.Context(), m)
		must(t, err)
	}
}

// TestASequenceIsTakenWithinABatch simulates the replies of a race that no test could time against a real server.
func TestASequenceIsTakenWithinABatch(t *testing.T) {
	taken := &jetstream.APIError{ErrorCode: jetstream.JSErrCodeStreamWrongLastSequence}
	for _, row := range []struct {
		name    string
		second  uint64
		results []error
		want    string
	}{
		{"by a feed", 2, []error{nil, taken, nil}, "<nil>"},
		{"by another program", 0, []error{nil, taken, nil}, "lacks the event at position 2"},
		{"at the end", 0, []error{nil, taken}, errOvertaken.Error()},
		{"unanswered", 2, []error{nil, errUnanswered, nil}, "position 2 to stream SHOP: JetStream does not answer"},
	} {
		s := newStream(t)
		s.add(t, 1, row.second)
		if got := fmt.Sprint(s.checkResults(t.Context(), row.results)); !strings.Contains(got, row.want) {
			t.Errorf("%s: got %s, want %s", row.name, got, row.want)
		}
	}
}

func TestOnlyAnAcknowledgementCountsAsStored(t *testing.T) {
	for answer, stored := range map[string]bool{
		`{"stream":"SHOP","seq":7}`: true, `{"seq":7,"stream":"SHOP"}`: true, ``: false, `{}`: false, `+OK`: false,
		`{"error":{"code":503,"err_code":10077},"stream":"SHOP","seq":0}`: false,
		`{"stream":"SHOP","seq":0,"error":{"code":503}}`:                  false,
	} {
		if err := resultOf(&nats.Msg{Data: []byte(answer)}); (err == nil) != stored {
			t.Errorf("%s: got %v", answer, err)
		}
	}
}

func TestReusedHeadersAreThoseOfLiveEvents(t *testing.T) {
	c := composer{store: "shop", stream: "SHOP"}
	data := json.RawMessage(`1`)
	for i, e := range []api.Event{
		{Data: data}, {Data: data}, {Data: data, Tags: []string{"t"}}, {Data: data}, {DataBase64: []byte{1}},
		{Data: data, Metadata: []byte(`{"ce-source":"x"}`)}, {Data: data},
	} {
		n := uint64(i)
		e.ID, e.Type, e.Stream, e.Version, e.Position, e.Time = fmt.Sprint("i", i), fmt.Sprint("T", i),
			fmt.Sprint("s", i), n, n+10, time.Unix(int64(i), 0)
		want := form.EventHeaders(c.subjects, "shop", &e)
		want.Set(jetstream.ExpectedLastSeqHeader, decimal(n+20))
		if got := c.event(&e, n+20); !reflect.DeepEqual(got.Header, want) || got.Subject != "SHOP."+e.Stream {
			t.Errorf("event %d: got %v, want %v", i, got, want)
		}
	}
}

func TestWhichMessageHasAnEvent(t *testing.T) {
	m := &message{header: nats.Header{headerID: {"1"}, "ce-type": {"A"}}, data: []byte("[1, 2]")}
	for name, c := range map[string]struct {
		event api.Event
		want  bool
	}{
		"the event":    {api.Event{ID: "1", Type: "A", Data: []byte("[1, 2]")}, true},
		"a copy":       {api.Event{ID: "1", Type: "A", Data: []byte("[1,2]"), Time: time.Unix(1, 0)}, true},
		"other data":   {api.Event{ID: "1", Type: "A", Data: []byte("[1, 3]")}, false},
		"another type": {api.Event{ID: "1", Type: "B", Data: []byte("[1, 2]")}, false},
		"another id":   {api.Event{ID: "2", Type: "A", Data: []byte("[1, 2]")}, false},
	} {
		if got := m.hasEvent(&c.event); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
