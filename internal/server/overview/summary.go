package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
)

// NamedStores is how many items of a kind are listed by name in text for people. The rest are only counted.
const NamedStores = 10

// titles has the heading for each kind of problem, in the order of display. * stands for the number of
// stores, % for the nodes.
var titles = []struct{ kind, text string }{
	{api.AlertNodeLost, ""},
	{notReady, "% is not ready"},
	{api.AlertTrouble, "% cannot serve"},
	{misfit, "A node does not fit in"},
	{unknown, "It is not known who leads what"},
	{api.AlertNoLeader, "* without a leader"},
	{api.AlertFull, "Disk below its reserve on %"},
	{api.AlertDiffering, "* whose replicas differ"},
	{api.AlertDamaged, "Damaged replicas on %"},
	{notOpen, "Replicas that are not open on %"},
	{api.AlertDisk, "Disk nearly full on %"},
	{api.AlertUnderReplicated, "* with too few replicas"},
	{api.AlertZone, "The cluster depends on %"},
	{api.AlertZoneMissing, "Started without a zone: %"},
	{api.AlertBehind, "Replicas far behind on %"},
	{api.AlertClocks, "Wrong clock on %"},
	{api.AlertCertificate, "A certificate ends soon on %"},
	{api.AlertHub, "No connection to the hub from %"},
	{api.AlertBackup, "* whose backup is late"},
	{api.AlertErasure, "* with erasures that were not followed"},
	{api.AlertFollower, "No report from %"},
	{api.AlertVerification, "Verification is overdue on %"},
	{api.AlertMigration, "* whose leaderships move often"},
	{api.AlertConcentration, "Too many leaderships on %"},
	{api.AlertVersions, "Nodes of different versions"},
	{exposed, "Anyone who reaches % may do everything"},
	{copying, "Replicas on their way to %"},
	{strangers, "Connected and not in the cluster: %"},
}

// rank is a kind's index in titles. Unknown kinds, as from a later release, come last.
func rank(kind string) int {
	for i, t := range titles {
		if t.kind == kind {
			return i
		}
	}
	return len(titles)
}

// Summary groups the problems of one kind for display.
type Summary struct {
	Kind, Title string
	Do          string   // what the problem means and what to do; empty if that is in the details
	Run         string   // the command to run, if there is one
	Nodes       []string // the nodes that it is about
	Details     []Detail
	More        int // details that are not shown
}

// Calm reports whether the problems need no action, or can wait.
func (t *Summary) Calm() bool { return t.Kind == copying || t.Kind == strangers }

// Summarize groups the problems by kind, the worst first.
func Summarize(problems []Problem, nodes int) (all []Summary) {
	problems = slices.Clone(problems)
	slices.SortStableFunc(problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(rank(a.Kind), rank(b.Kind)), cmp.Compare(a.Kind, b.Kind))
	})
	for len(problems) > 0 {
		n := slices.IndexFunc(problems, func(p Problem) bool { return p.Kind != problems[0].Kind })
		if n < 0 {
			n = len(problems)
		}
		all = append(all, together(problems[:n], nodes))
		problems = problems[n:]
	}
	return all
}

func together(problems []Problem, nodes int) Summary {
	first := problems[0]
	t := Summary{Kind: first.Kind, Do: advice(first), Run: first.Run}
	if slices.ContainsFunc(problems, func(p Problem) bool { return advice(p) != t.Do }) {
		t.Do, t.Run = "", ""
	}
	var names []string
	stores := 0
	for _, p := range problems {
		stores += max(len(p.Stores), int(p.Value)*min(len(p.Stores), 1)) // an alert names only the first stores
		if !aboutStores(p.Kind) {
			names = append(names, p.Subject)
		}
		details := p.Details
		if t.Do == "" { // the advice differs between the problems
			details = append([]Detail{{p.Subject, strings.TrimSpace(advice(p) + " " + p.Run), p.Since}},
				slices.DeleteFunc(slices.Clone(details), func(d Detail) bool { return d.Name == p.Subject })...)
		}
		if len(details) == 0 {
			for _, name := range p.Stores {
				details = append(details, Detail{Name: name, Since: p.Since})
			}
		}
		if len(details) == 0 && !p.Since.IsZero() {
			details = []Detail{{Name: p.Subject, Since: p.Since}}
		}
		t.Details = append(t.Details, details...)
	}
	t.Nodes = names
	t.More = max(len(t.Details), stores) - NamedStores
	t.Details, t.More = t.Details[:min(len(t.Details), NamedStores)], max(t.More, 0)
	t.Title = strings.ReplaceAll(first.Kind, "_", " ")
	if i := rank(first.Kind); i < len(titles) {
		t.Title = strings.NewReplacer("*", english.GroupedCount(stores, "store"),
			"%", strings.Join(names, ", ")).Replace(titles[i].text)
	}
	if first.Kind == api.AlertNodeLost {
		are := "are"
		if len(names) == 1 {
			are = "is"
		}
		t.Title = fmt.Sprintf("%d of %s %s down: %s",
			len(names), english.GroupedCount(nodes, "node"), are, strings.Join(names, ", "))
	}
	return t
}

func advice(p Problem) string { return strings.TrimSpace(strings.TrimSuffix(p.Text, p.Run)) }

// line returns the summary as one line.
func (t *Summary) line() string {
	var names, notes []string
	for _, d := range t.Details {
		names = append(names, d.Name)
		if d.Text != "" && !slices.Contains(notes, d.Text) {
			notes = append(notes, d.Text)
		}
	}
	if t.More > 0 {
		names = append(names[:len(names)-1], fmt.Sprintf("%s and %d more", names[len(names)-1], t.More))
	}
	switch {
	case t.Kind == api.AlertNodeLost && len(notes) > 0:
		return t.Title + " (" + strings.Join(notes, "; ") + ")"
	case t.Kind == api.AlertNodeLost:
		return t.Title
	case t.Kind == notReady, t.Kind == misfit:
		return cmp.Or(t.Do, strings.Join(notes, "; "))
	case len(names) > 0 && !strings.HasSuffix(t.Title, strings.Join(names, ", ")): // unless the title has the names
		return t.Title + ": " + strings.Join(names, ", ")
	}
	return t.Title + ": " + strings.TrimSpace(cmp.Or(t.Do, strings.Join(notes, "; "))+" "+t.Run)
}

// Some names the first NamedStores stores, and counts the rest.
func Some(stores []string) string {
	if more := len(stores) - NamedStores; more > 0 {
		return strings.Join(stores[:NamedStores], ", ") + " and " + english.Grouped(more) + " more"
	}
	return strings.Join(stores, ", ")
}

// Notes returns a few words for each problem of a node that is up.
func Notes(problems []Problem, node string) (notes []string) {
	for _, p := range problems {
		if p.Subject == node && !slices.Contains([]string{api.AlertNodeLost, exposed, copying, strangers}, p.Kind) {
			notes = append(notes, strings.ReplaceAll(p.Kind, "_", " "))
		}
	}
	return notes
}

// statuses maps kinds of problems to the status codes that programs see for single stores.
var statuses = map[string]string{
	api.AlertNoLeader: "no_leader", api.AlertDamaged: "damaged", notOpen: "not_open", copying: "copying",
}

// mostStores bounds the stores of each status that a reply lists. Otherwise an outage of a hundred thousand
// stores would make the reply too large for a message, just when it is needed.
const mostStores = 10000

// Health returns the node's reply to a health request.
func (s *Situation) Health() *api.HealthResponse {
	h := &api.HealthResponse{Type: api.TypeHealth, Node: s.Self, Ready: true}
	problems := s.Problems()
	for _, p := range problems {
		switch status := statuses[p.Kind]; {
		case status != "" && len(p.Stores) > 0:
			if h.Problems == nil {
				h.Problems = make(map[string]int)
			}
			h.Problems[status] = len(p.Stores) + p.unnamed
			for _, name := range p.Stores[:min(len(p.Stores), mostStores)] {
				h.Stores = append(h.Stores,
					api.StoreHealth{Store: name, Status: status, Reason: cmp.Or(s.Own.Why[name], p.Text)})
			}
		case p.Kind == api.AlertNodeLost:
			h.Down = append(h.Down, p.Subject)
		case p.Kind == notReady, p.Kind == api.AlertTrouble:
			h.Ready, h.Reason = false, p.Text
		case p.Kind == misfit:
			h.Warnings = append(h.Warnings, p.Text)
		case p.Kind != copying && p.Kind != strangers && p.Kind != exposed:
			h.Warnings = append(h.Warnings,
				strings.TrimSpace(cmp.Or(p.Subject, Some(p.Stores), "cluster")+": "+p.Text+" "+p.Run))
		}
	}
	var say []string
	for _, t := range Summarize(problems, len(s.Nodes)) {
		if !t.Calm() && t.Kind != exposed {
			say = append(say, t.line())
		}
	}
	h.Summary = strings.Join(say, "; ")
	return h
}

// Short returns a copy of h with at most NamedStores stores. The totals still count all of them.
func Short(h *api.HealthResponse) *api.HealthResponse {
	short := *h
	short.Stores = h.Stores[:min(len(h.Stores), NamedStores)]
	return &short
}
