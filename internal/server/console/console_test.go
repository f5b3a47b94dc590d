package console

import (
	"bytes"
	"encoding/json"
	"html"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

var awkward = []string{
	"plain", "two words", `it's "so"`, "$(id) `id` $HOME !x", `back\slash\`, "a\u202eb\U000e0041",
	"star*", "since:1h", "Łódź", "~", "a\nb",
}

func TestSplit(t *testing.T) {
	for typed, want := range map[string][]word{
		" customer:7\u00a0order-* ":      {{text: "customer:7"}, {text: "order-*"}},
		"Tag: vip since yesterday":       {{kind: "tag", text: "vip"}, {kind: "since", text: "yesterday"}},
		"since 2 hours ago x":            {{kind: "since", text: "2 hours ago"}, {text: "x"}},
		"since:2026-03-04 05:06":         {{kind: "since", text: "2026-03-04 05:06"}},
		`“green tea” type:'A B' it's`:    {{"", "green tea", true}, {"type", "A B", true}, {text: "it's"}},
		`"total":12 "open`:               {{text: `"total":12`}, {text: `"open`}},
		"tag:":                           nil,
		`""`:                             nil,
		strings.Repeat("a ", maxWords+1): nil,
	} {
		if got, err := split(typed); !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%q: got %v, %v; want %v", typed, got, err, want)
		}
	}
	for _, text := range awkward {
		if got, _ := split(visible(term("tag", text))); len(got) != 1 || got[0].kind != "tag" || got[0].text != text {
			t.Errorf("the link for the tag %q searches for %v", text, got)
		}
	}
}

func TestSince(t *testing.T) {
	now := time.Date(2026, 3, 4, 5, 6, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"Yesterday": "03-03 00:00 ", "1h30m": "03-04 03:36 1h30m", "2 days ago": "03-02 05:06 2d",
		"2026-03-01T12:00+02:00": "03-01 10:00 ", "0h": "", "-1h": "", "1M": "", "5": "", "99999999w": "",
	} {
		from, ago, err := since(text, now)
		if got := from.Format("01-02 15:04 ") + ago; (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestAShellReadsTheCommandAsMeant(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("NOT RUN: it needs bash")
	}
	v := &visit{console: &console{Prefix: "acme"}}
	line := strings.Join(v.Command("read", append([]string{"-store"}, awkward...)...).With("tag", "-x y").Parts(), " ")
	out, err := exec.Command("bash", "-c", `quorate() { printf '%s|' "$@"; }; `+visible(line)).Output()
	if want := "read|--prefix|acme|--tag=-x y|--|-store|" + strings.Join(awkward, "|") + "|"; string(out) != want {
		t.Errorf("%s\ngives %q, %v\nwant  %q", line, out, err, want)
	}
}

var ownMarks = regexp.MustCompile(`<span class="\w+">|</span>`)

// Formatted JSON keeps its meaning and contains no markup but ours, wherever it is truncated.
func FuzzLayOut(f *testing.F) {
	f.Add(`{"a":[1,{},[],12345678901234567890.50,null],"</pre>\"":"<script>\\", "b" : {"c":"{,:}"}}`)
	f.Add(`]]}"<b>\`)
	f.Fuzz(func(t *testing.T, text string) {
		shown := ownMarks.ReplaceAllString(string(layOut(text)), "")
		var got, want bytes.Buffer
		json.Compact(&got, []byte(html.UnescapeString(shown)))
		if strings.ContainsAny(shown, "<>") ||
			json.Compact(&want, []byte(text)) == nil && got.String() != want.String() {
			t.Errorf("%q is shown as %q", text, shown)
		}
	})
}

func TestBody(t *testing.T) {
	for data, want := range map[string]string{
		"tea\r\n": "text", strings.Repeat("€", 300_000): "text", "\x89PNG\r\n\x1a\n\x00": "image/png",
		"\x08\x96\x01": "bytes", "caf\xe9": "bytes",
	} {
		if b := bodyOf("", nil, []byte(data), ""); b.Kind != want || len(b.HTML) > shownText {
			t.Errorf("%.20q: %d bytes of %s, want %s", data, len(b.HTML), b.Kind, want)
		}
	}
	if b := bodyOf("", bytes.Repeat([]byte("["), 1<<20), nil, ""); len(b.HTML) > 2<<20 {
		t.Errorf("deep JSON takes %d bytes", len(b.HTML))
	}
}

func TestChartsHaveGapsWhereNothingIsKnown(t *testing.T) {
	all := charts([]api.Activity{
		{At: 9000, Appends: 10, AppendP99: 3.3, DiskBytes: 3072},
		{At: 9015, Appends: 20},
		{At: 9300, Appends: 5},
	}, 15, time.Unix(9301, 0), "", "free")
	if c := all[0]; c.Line != "M0,50 15,0 h0M300,75 h0" || c.Legend[0].Now != "5" || c.Top != "20" || c.Minutes() != 5 {
		t.Errorf("appends: %+v", c)
	}
	if took, disk := all[1], all[5]; took.Legend[0].Now != "–" || took.Top != "3.3 ms" ||
		disk.Legend[0] != (series{"free", "3 KiB", false}) {
		t.Errorf("%+v\n%+v", took, disk)
	}
}

func TestAxesAreRoundAndMatchTheLines(t *testing.T) {
	all := charts([]api.Activity{{
		At: 8415, Appends: 0.07, AppendP99: 1500, AppendP50: 500, Reads: 100, DiskBytes: 3 << 30,
	}}, 15, time.Unix(9000, 0), "", "")
	for i, want := range []string{
		"0.08 0.04 0 M15,12", "2 s 1 s 0 M15,25", "  0 M15,100", "100 50 0 M15,0", "  0 ", "4 GiB 2 GiB 0 M15,25",
	} {
		if got := strings.Join(all[i].Scale[:], " ") + " " + strings.TrimSuffix(all[i].Line, " h0"); got != want {
			t.Errorf("%s: got %q, want %q", all[i].Title, got, want)
		}
	}
	if got := all[1].Low; got != "M15,75 h0" {
		t.Errorf("the median is at %s", got)
	}
	if got, want := all[0].Ticks(),
		[]tick{{0, "−10 min"}, {20, "−8"}, {40, "−6"}, {60, "−4"}, {80, "−2"}, {100, "now"}}; !slices.Equal(got, want) {
		t.Errorf("the time axis is %v", got)
	}
}
