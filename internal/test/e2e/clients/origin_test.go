package clients

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestTwoSensorsCountFromOne: CloudEvents from two sources that use the same ids are all stored, each once
// and with the time at which it happened. That holds at every node and in either mode.
func TestTwoSensorsCountFromOne(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		c.CreateStore(c.Client(), "sensors")
		const happened = "2020-01-02T03:04:05Z"
		for try := range 3 {
			nc := c.Nodes[try].Connect()
			for i, source := range []string{"/sensor/a", "/sensor/b"} {
				headers := []string{
					"ce-specversion", "1.0", "ce-type", "Reading",
					"ce-id", "1", "ce-source", source, "ce-time", happened,
				}
				body := `20`
				if try == 1 { // the second try sends the same event in structured mode
					headers = []string{"content-type", "application/cloudevents+json"}
					body = fmt.Sprintf(
						`{"specversion":"1.0","type":"Reading","id":"1","source":%q,"time":%q,"data":20}`,
						source, happened,
					)
				}
				res, err := e2e.Request[api.AppendResponse](t, nc, "es.sensors.write.append.readings", body, headers...)
				if err != nil || res.Version != uint64(i) || res.Duplicate != (try > 0) {
					t.Errorf("try %d of %s: %+v, %v", try, source, res, err)
				}
			}
		}
		reply := e2e.RequestMsg(t, c.Connect(), "es.sensors.read.stream.readings", "")
		got := regexp.MustCompile(`"id":"1","type":"Reading","time":"2020-01-02T03:04:05\.000000Z"`).
			FindAll(reply.Data, -1)
		if len(got) != 2 {
			t.Errorf("the stream is %s", reply.Data)
		}
	})
}
