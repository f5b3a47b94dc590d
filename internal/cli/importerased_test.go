package cli

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/quorate/quorate/quoratetest"
)

func TestEveryImportGoesPastAnErasedStream(t *testing.T) {
	c := quoratetest.StartCluster(t, 1, quoratetest.WithStores("s"))
	command := func(line, input string) (int, string) {
		var out, errs bytes.Buffer
		e := &env{ctx: t.Context(), stdin: strings.NewReader(input), stdout: &out, stderr: &errs}
		code := run(e, append(strings.Fields(line), "--json", "--server", c.URL()))
		t.Log(line, ": ", &errs)
		return code, out.String()
	}
	const person = `{"stream":"person","id":"p","type":"T"}` + "\n"
	command("import s", person)
	command("stream erase s person --wait 0s", "")
	for i, form := range []string{
		"import s", "import s --undelete", "append s - --ndjson", "append s - --ndjson --expected-version=-1",
	} {
		var got struct{ Deleted, Skipped, Position int }
		code, out := command(form, person+`{"stream":"other-`+string(rune('a'+i))+`","type":"T"}`)
		if err := json.Unmarshal([]byte(out), &got); err != nil || code != 0 || got.Deleted != 1 ||
			got.Skipped != 1 || got.Position != i+2 {
			t.Errorf("%s: exit code %d, %s", form, code, out)
		}
	}
	if code, out := command("append s person --ndjson", person); code != exitRefused {
		t.Errorf("an append to the erased stream alone: exit code %d, %s", code, out)
	}
}
