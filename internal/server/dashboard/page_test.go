package dashboard

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/internal/server/site"
)

// TestThePageOfAnOutageIsShort: with a thousand leaderless stores, the page names a few and gives their number.
func TestThePageOfAnOutageIsShort(t *testing.T) {
	f := newFake(3, 0)
	for i := range 1000 {
		f.lead(fmt.Sprintf("lost%d", i), "", "", began)
	}
	f.members[1].Up, f.members[1].Note = false, "says n3"
	_, text := get(t, serve(t, f, usualPacing))
	countAll(t, text, map[string]int{
		"<h2>1 of 3 nodes is down: n2</h2>": 1, "says n3": 2, "<code>quorate cluster replace n2</code>": 1,
		"All is well.</b>": 0, "<h2>1,000 stores without a leader</h2>": 1, "<b>lost": 10,
		"and 990 more": 1, "\" data-store=\"": latestStores,
	})
	if !strings.Contains(text, "nodes is down") ||
		strings.Index(text, "nodes is down") > strings.Index(text, "without a leader</h2>") {
		t.Error("dead nodes do not come first")
	}
}

// TestAlertsStandWithWhatTheyAreAbout: the text of an alert appears once, and replicas that are being moved
// are not shown as a problem.
func TestAlertsStandWithWhatTheyAreAbout(t *testing.T) {
	f := newFake(3, 3)
	f.members[2].Copying = 7
	where := serve(t, f, usualPacing)
	_, text := get(t, where)
	countAll(t, text, map[string]int{
		"All is well.</b>":                      1,
		"3 nodes, 3 stores, each with a leader": 1,
		"<h2>Replicas on their way to n3":       1,
		`class="problems way"`:                  1,
		"7 replicas on the way to it":           1,
	})

	f = newFake(3, 3)
	f.members[1].Up = false
	f.own = overview.Own{Unready: "the disk is slow", Why: map[string]string{"s1": "bad sum"}, Closed: []string{"s2"}}
	f.facts.Damaged = []string{"s1"}
	f.alerts = []api.Alert{
		{Kind: api.AlertNodeLost, Subject: "n2", Text: "start it", Since: began},
		{Kind: api.AlertNodeLost, Subject: "n3", Text: "start that", Since: began}, // although this node hears from n3
		{Kind: api.AlertDamaged, Subject: "n1", Text: "look there", Since: began},
		{Kind: api.AlertDamaged, Subject: "n3", Text: "look at n3", Since: began},
		{Kind: api.AlertDisk, Subject: "n3", Text: "Make room on n3.", Since: began},
		{Kind: api.AlertDisk, Subject: "n1", Text: "Make room on n1.", Since: began},
		{Kind: "of_a_later_build", Text: "Look.", Stores: []string{"s0", "s2"}},
	}
	_, text = get(t, serve(t, f, usualPacing))
	countAll(t, text, map[string]int{
		"All is well.</b>": 0, "<h2>2 of 3 nodes are down: n2, n3</h2>": 1,
		"start it<": 0, "start that": 1, "quorate cluster replace n2": 1, "look there": 0, "look at n3": 1,
		"<span>replica damaged</span> · <span>not ready</span> · <span>not open</span>": 1, "no problems": 0,
		"<h2>n1 is not ready</h2>\n<p>The disk is slow.</p>": 1,
		"<h2>Damaged replicas on n1, n3</h2>":                1, "bad sum": 1,
		"<h2>Replicas that are not open on n1</h2>": 1,
		"<h2>Disk nearly full on n3, n1</h2>":       1, "Make room on": 2, "disk nearly full": 2,
		"<h2>of a later build</h2>\n<p>Look.</p>": 1, "<b>s0</b>": 1,
		`"console/action?do=drain&amp;node=n3">Drain n3`: 1, "Drain n2": 0,
	})
}

// TestAnElectionIsNoProblem: a store that has just lost its leader is shown at that node until it has a new
// leader or has been leaderless for long.
func TestAnElectionIsNoProblem(t *testing.T) {
	f, led := newFake(3, 6), &leaderships{}
	led.update(f.Leaders(t.Context(), api.LeadersRequest{}))
	now := began.Add(time.Minute)
	s := &screen{reader: f, led: led, now: func() time.Time { return now }}
	led.update(&api.LeadersResponse{Changes: true, Stores: []api.StoreLeader{{Store: "s1", Since: now}}})
	look := func() string {
		t.Helper()
		parts, _, err := s.look()
		if err != nil {
			t.Fatal(err)
		}
		return string(parts[0].HTML + parts[1].HTML)
	}
	countAll(t, look(), map[string]int{
		"All is well.</b>": 1, "6 stores, 1 of them electing a leader": 1, "No leader": 0,
		`data-store="s1"`: 1, `class="gone"`: 1, "<b>1</b> led": 1,
	})
	now = now.Add(overview.ElectionTime)
	countAll(t, look(), map[string]int{
		"All is well.</b>": 0, "1 store without a leader</h2>": 1, "No leader": 1, `data-store="s1"`: 1,
	})
}

// TestOpenToAll: the page warns that clients need no login, where that may be unintended.
func TestOpenToAll(t *testing.T) {
	f := newFake(3, 3)
	f.own.Exposed = true
	_, text := get(t, serve(t, f, usualPacing))
	countAll(t, text, map[string]int{
		"All is well.</b>": 0, "<h2>Anyone who reaches n1 may do everything</h2>": 1, "--insecure": 1,
	})
}

// TestTenThousandStores: the page has totals, a search and the latest moves, and stays small.
func TestTenThousandStores(t *testing.T) {
	f := newFake(3, 10_000)
	for i := range 3000 {
		f.lead(fmt.Sprintf("s%d", 3*i), "n2", "silence", began.Add(time.Minute+time.Duration(i)*time.Millisecond))
	}
	where := serve(t, f, usualPacing)
	_, text := get(t, where)
	if len(text) > 50_000 {
		t.Errorf("the page has %d bytes", len(text))
	}
	countAll(t, text, map[string]int{
		"10,000 stores, each with a leader":  1,
		"<b>334</b> led":                     1,
		"<b>6,333</b> led":                   1,
		"<b>3,333</b> led":                   1,
		"\" data-store=\"":                   3 * latestStores,
		"s0, s3, s6, s9, s12 and 2,995 more": 1,
	})
	_, text = get(t, where+"/?q=S777")
	countAll(t, text, map[string]int{
		"11 stores with “S777”": 1, "<b>s777</b>": 1, "<b>s7779</b>": 1, `value="S777"`: 1,
	})
	_, text = get(t, where+"/found?q=7")
	countAll(t, text, map[string]int{"3,439 stores with “7”, the first 20 of them": 1, "<td role=\"cell\"><b>": 20})
}

// TestTextStaysText: names and text from users and nodes never become markup of the page.
func TestTextStaysText(t *testing.T) {
	const evil = `"><script>alert(1)</script><img src=x onerror=alert(2)>'`
	f := newFake(3, 0)
	f.lead(evil, "n1", "", began)
	f.lead(evil, "n2", evil, began.Add(time.Minute))
	f.lead("lost"+evil, "", evil, began)
	f.members[1].Note, f.members[1].Version, f.members[1].State = evil, evil, evil
	f.members[2].Name, f.members[2].Up = evil, false
	f.own = overview.Own{
		Unready: evil, Why: map[string]string{evil: evil}, Strangers: []api.NodeInfo{{Name: evil, Raft: evil}},
	}
	f.facts.Damaged = []string{evil}
	f.alerts = []api.Alert{{Kind: evil, Subject: evil, Text: evil, Stores: []string{evil}}}
	where := serve(t, f, usualPacing)
	stream := open(t, where+"/events", "")
	texts := map[string]string{"events": strings.Join(stream.next(), "")}
	for _, path := range []string{"/?q=" + url.QueryEscape(evil), "/found?q=" + url.QueryEscape(evil)} {
		_, texts[path] = get(t, where+path)
	}
	for path, text := range texts {
		countAll(t, text, map[string]int{"<script>alert": 0, "<img": 0})
		if !strings.Contains(text, "&lt;script&gt;alert(1)") {
			t.Errorf("%s does not show the text:\n%.500s", path, text)
		}
	}
}

// TestPolicy: the content security policy allows the page's own style and script, and nothing else.
func TestPolicy(t *testing.T) {
	header, text := get(t, serve(t, newFake(3, 3), usualPacing))
	is := header.Get("Content-Security-Policy")
	if !strings.HasPrefix(is, "default-src 'none'; ") || strings.Contains(is, "unsafe") {
		t.Errorf("the policy is %s", is)
	}
	blocks := regexp.MustCompile(`(?s)<(?:style|script)>(.*?)</(?:style|script)>`).FindAllStringSubmatch(text, -1)
	if len(blocks) != 2 {
		t.Fatalf("%d blocks", len(blocks))
	}
	for _, b := range blocks {
		if !strings.Contains(is, site.Hash(b[1])) {
			t.Errorf("the policy forbids %.60q", b[1])
		}
	}
	for _, m := range regexp.MustCompile(`(?:src|href|action)="([^"]*)"`).FindAllStringSubmatch(text, -1) {
		if strings.Contains(m[1], "//") && !strings.HasPrefix(m[1], "data:") {
			t.Errorf("the page names another host: %s", m[1])
		}
	}
	if strings.Contains(text, ` style="`) || regexp.MustCompile(` on\w+="`).MatchString(text) {
		t.Error("the page has styles or programs that its policy forbids")
	}
}
