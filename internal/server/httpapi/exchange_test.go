package httpapi

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/signing"
)

// TestAForeignEventTakesNothingFromTheBudget: a refusal would show the token how large the event is.
func TestAForeignEventTakesNothingFromTheBudget(t *testing.T) {
	m := startMock(t, 4096)
	token := &signing.Claims{Role: api.StreamReader, Streams: api.NameSet{"own"}, Expires: time.Now().Add(time.Hour)}
	for stream, charged := range map[string]bool{"own": true, "other": false} {
		x := &exchange{
			server: m.Server, subject: "es.s.read.event", caller: caller{token: token},
			link:  must(m.links.get(linkKey{})),
			asked: api.Subject{Store: "s", Class: api.ClassRead, Verb: "event"},
		}
		go func() {
			data := strings.Repeat("x", 2*largeReply)
			(<-m.asked).Respond([]byte(`{"events":[{"stream":"` + stream + `","data":"` + data + `"}]}`))
		}()
		if _, err := x.ask(t.Context(), []byte(`{"position":1}`)); err != nil || (x.reply.n > 0) != charged {
			t.Errorf("an event of the stream %s takes %d bytes, %v", stream, x.reply.n, err)
		}
		x.end()
	}
}

func TestATokenForStreamsWrapsNoCloudEvent(t *testing.T) {
	x := &exchange{caller: caller{token: &signing.Claims{Role: api.StreamWriter, Streams: api.NameSet{"*"}}}}
	for metadata, refused := range map[string]bool{
		`{"content-type":"Application/CloudEvents+json"}`: true, `{"content-type":"text/xml"}`: false,
		`{"ce-datacontenttype":"application/cloudevents"}`: true,
	} {
		if err := x.checkEvent(&api.NewEvent{Type: "A", Metadata: []byte(metadata)}); (err != nil) != refused {
			t.Errorf("%s: %v", metadata, err)
		}
	}
}
