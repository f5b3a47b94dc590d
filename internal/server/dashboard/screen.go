package dashboard

import (
	"bytes"
	"cmp"
	_ "embed"
	"html/template"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/server/console"
	"github.com/quorate/quorate/internal/server/overview"
)

const (
	shownMoves  = 50
	lookAgain   = time.Second            // the maximum age of the nodes and problems that a page shows
	lookAtMoves = 200 * time.Millisecond // the maximum age of the leaderships that it shows
)

//go:embed page.html
var pageText string

var page = template.Must(pageLook.Templates().Funcs(template.FuncMap{
	"n": english.Grouped, "plural": english.GroupedCount, "sentence": sentence, "remedies": remedies,
	"words": func(code string) string { return strings.ReplaceAll(code, "_", " ") },
	"about": func(p overview.Summary, now time.Time) any {
		return struct {
			P   overview.Summary
			Now time.Time
		}{p, now}
	},
	"at": func(t, now time.Time) moment { return moment{t.UTC(), now.UTC()} },
}).Parse(pageText))

// moment is a time to display, together with the current time.
type moment struct{ time, now time.Time }

// Short omits the date if it is today.
func (m moment) Short() string {
	if m.time.Format(time.DateOnly) == m.now.Format(time.DateOnly) {
		return m.time.Format("15:04:05")
	}
	return m.time.Format("Jan 2 15:04")
}

// Full is the complete timestamp, for closer inspection and for programs.
func (m moment) Full() string { return m.time.Format("2006-01-02T15:04:05Z") }

// MS returns the time in Unix milliseconds, for page.js.
func (m moment) MS() int64 { return m.time.UnixMilli() }

// Known is false if the time is not set.
func (m moment) Known() bool { return m.time.Unix() > 0 }

// reader provides the information about a node that the page shows.
type reader interface {
	Name() string
	Situation() overview.Situation
	Alerts() *api.AlertsResponse
	Cluster() string // the cluster's id
}

// screen renders what all open pages show, once for all of them.
type screen struct {
	reader
	led *leaderships
	now func() time.Time

	mu      sync.Mutex // guards what follows
	at      time.Time  // when the parts were last rendered
	changes uint64     // leaderships.changes at that time
	seq     uint64     // counts the renderings that changed a part
	parts   []part
}

// part is a part of the page that is replaced as a whole.
type part struct {
	ID   string        `json:"id"`
	HTML template.HTML `json:"html"`
	seq  uint64        // screen.seq when the part last changed
}

// partNames are the templates of the parts, which are also their ids.
var partNames = []string{"state", "map", "moves"}

// screenData is the input of the templates that render the parts of the page.
type screenData struct {
	Now      time.Time
	Node     string
	Wrong    []overview.Summary
	UnderWay []overview.Summary // problems that need no action, or can wait
	Nodes    []column
	Lost     column // stores without a leader
	Asleep   int
	Electing int // stores that will have a leader in a moment
	Stores   int
	Moves    []move
}

// Sign is the state in a few words, for the browser's tab and for screen readers.
func (v screenData) Sign() string {
	titles := make([]string, len(v.Wrong))
	for i, p := range v.Wrong {
		titles[i] = p.Title
	}
	return strings.Join(titles, "; ")
}

// Up counts the nodes that are up.
func (v screenData) Up() (n int) {
	for _, c := range v.Nodes {
		if c.Up {
			n++
		}
	}
	return n
}

// look returns the parts as they are now, and the number of that state.
func (s *screen) look() ([]part, uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, changes := s.now(), s.led.changed()
	age := now.Sub(s.at)
	if s.parts != nil && age < lookAgain && (changes == s.changes || age < lookAtMoves) {
		return s.parts, s.seq, nil
	}
	v := s.data(now)
	next := make([]part, len(partNames))
	for i, name := range partNames {
		var out bytes.Buffer
		if err := page.ExecuteTemplate(&out, name, v); err != nil {
			return nil, 0, err
		}
		next[i] = part{ID: name, HTML: template.HTML(out.String()), seq: s.seq + 1}
		if s.parts != nil && s.parts[i].HTML == next[i].HTML {
			next[i].seq = s.parts[i].seq
		}
	}
	if slices.ContainsFunc(next, func(p part) bool { return p.seq > s.seq }) {
		s.seq++
	}
	s.parts, s.at, s.changes = next, now, changes // callers may keep the old slice
	return s.parts, s.seq, nil
}

func (s *screen) data(now time.Time) screenData {
	v := screenData{Now: now, Node: s.Name()}
	at := s.Situation()
	at.Now, at.Raised, at.Leaders, at.OnlyHere = now, s.Alerts().Alerts, nil, false
	s.led.mu.Lock()
	defer s.led.mu.Unlock()
	v.Stores, v.Moves = len(s.led.stores)+s.led.asleep+s.led.stranded, s.led.moves.newest(shownMoves)
	for _, l := range s.led.stores {
		if overview.Electing(l, now) {
			v.Electing++
		}
		if l.Leader == "" || len(at.Shortage.NoMajority) > 0 {
			at.Leaders = append(at.Leaders, l)
		}
	}
	slices.SortFunc(at.Leaders, func(a, b api.StoreLeader) int { return cmp.Compare(a.Store, b.Store) })
	at.Own.Refusal = s.led.refusal
	problems := at.Problems()
	v.Nodes, v.Lost = columns(at.Nodes, problems, s.led.stores, now)
	v.Asleep, v.Lost.Leads = s.led.asleep, v.Lost.Leads+s.led.stranded
	if v.Asleep > 0 {
		countHomes(v.Nodes, s.led.nodes, v.Stores)
	}
	for _, l := range s.led.others {
		home := slices.IndexFunc(v.Nodes, func(c column) bool { return c.Name == l.Leader })
		if _, woke := s.led.stores[l.Store]; l.Asleep && !woke && home >= 0 {
			v.Nodes[home].put(l)
			v.Nodes[home].sort()
		} else if !woke && l.Leader == "" && s.led.stranded > 0 {
			v.Lost.put(l)
		}
	}
	for _, t := range overview.Summarize(problems, len(at.Nodes)) {
		if t.Calm() {
			v.UnderWay = append(v.UnderWay, t)
		} else {
			v.Wrong = append(v.Wrong, t)
		}
	}
	return v
}

// remedies are the actions of the console that help with the problems.
func remedies(t overview.Summary) (all []console.Remedy) {
	for _, node := range t.Nodes {
		if r := console.RemedyOf(t.Kind, node); r != nil && !slices.Contains(all, *r) {
			all = append(all, *r)
		}
	}
	return all
}

// sentence capitalizes the text, and ends it with a period unless it has closing punctuation.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	if text[0] >= 'a' && text[0] <= 'z' {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	if !strings.ContainsAny(text[len(text)-1:], ".:!?") {
		text += "."
	}
	return text
}
