package clients

import (
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestTextThatIsNotUTF8WritesNothing sends ISO 8859-1, and half of a surrogate pair, over HTTP and
// through the command line.
func TestTextThatIsNotUTF8WritesNothing(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.New(t, 1)
		c.ServeAPI()
		c.StartAll()
		c.CreateStore(c.Client(), "shop")
		at := e2e.CallerAt(t, c.Nodes[0])
		for _, text := range []string{"b\xe4r", `b\ud83dr`} {
			event := `{"stream":"s","type":"T","id":"` + text + `"}`
			at.Gets(400, "shop.write.append", `{"events":[`+event+`]}`)
			at.Gets(400, "shop.read.all", `{"query":{"items":[{"tags":["`+text+`"]}]}}`, "tags[0]")
			at.Gets(200, "shop.write.appends", `{"appends":[{"events":[`+event+`]}]}`, "bad_request")
			cloudEvent := `{"specversion":"1.0","type":"T","subject":"` + text + `"}`
			for _, line := range []string{event, cloudEvent} {
				if out, errs, code := c.Run(t, line, "import", "shop", "-"); code != 1 {
					t.Errorf("the import of %q ends with %d: %s%s", line, code, out, errs)
				}
			}
		}
		at.Gets(400, "shop.write.append.b%E4r", `{"events":[{"type":"T"}]}`)
		for _, args := range [][]string{
			{"append", "shop", "s", "T", "{}", "--id", "b\xe4r"},
			{"append", "shop", "b\xe4r", "T", "{}"},
			{"store", "create", "other", "--description", "b\xe4r"},
		} {
			if out, errs, code := c.Run(t, "", args...); code == 0 {
				t.Errorf("%q succeeds: %s%s", args, out, errs)
			}
		}
		at.Gets(200, "shop.read.all", "", `"events":[]`)
	})
}
