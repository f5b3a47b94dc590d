package httpapi

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/signing"
	"github.com/quorate/quorate/natsbus/server"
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
	for metadata, refused := range map[string]bool{
		`{"content-type":"Application/CloudEvents+json"}`: true, `{"content-type":"text/xml"}`: false,
		`{"ce-datacontenttype":"application/cloudevents"}`: true,
	} {
		if err := checkAttributes(&api.NewEvent{Metadata: []byte(metadata)}, api.Subjects{}); (err != nil) != refused {
			t.Errorf("%s: %v", metadata, err)
		}
	}
}

// TestAVerdictOutlivesItsLink: a change of the user's keys closes the link, but the client has got the events.
func TestAVerdictOutlivesItsLink(t *testing.T) {
	m := startMock(t, 4096)
	x := &exchange{server: m.Server, link: must(m.links.get(linkKey{}))}
	defer x.end()
	x.link.nc.Close()
	got := make(chan string, 1)
	go func() {
		ack := <-m.asked
		got <- string(ack.Data)
		ack.Respond([]byte("{}"))
	}()
	x.settle("es.s.write.subscription.ack.w", []byte("verdict"), false)
	x.server.settling.Wait(t.Context())
	if len(got) == 0 || <-got != "verdict" {
		t.Error("the verdict is not sent")
	}
}

// TestAScoutIsATokensRequest: the node refuses a signer's own requests earlier than those of its tenants.
func TestAScoutIsATokensRequest(t *testing.T) {
	x := &exchange{server: new(Server), caller: caller{token: &signing.Claims{Role: api.StreamReader}}}
	if got := x.scout(api.ReadStreamRequest{}).headers().Get(server.HeaderRole); got != string(api.Reader) {
		t.Errorf("the scout has the role %q", got)
	}
}
