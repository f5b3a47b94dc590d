package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// report is everything that was measured.
type report struct {
	Machine  string
	Command  string
	Date     string
	Systems  []string
	Rows     []*result
	Profiles []profiled
	Skipped  []string          // rows that were not begun, and why
	Failed   map[string]string // systems that were dropped, and why
}

// result is one row of the report: each system's measurements, in the order in which they were taken.
// Measurements with the same index were taken one after the other.
type result struct {
	Topic, Name, Unit string
	LowerBetter       bool
	Goals             []goal
	Values            map[string][]float64
	Costs             map[string][]cost  // one for each measurement of appends
	Full, Half        map[string][]delay // latencies at the highest rate, and at half of that rate
	Errors            map[string]int64   // requests that were refused or timed out, which are not counted
	Failed            map[string]string  // why a system was not measured to the end
	LeftOut           map[string]string  // why a system was not meant to be measured
	Note              string
}

// cost is the processor time that one request took, in microseconds: on the three nodes, in the clients, and on
// the busiest node alone, which bounds a system whose nodes have a machine each.
type cost struct{ Nodes, Clients, Busiest float64 }

// costs formats the median of each field of the system's costs. It returns "" if the row has no costs.
func (r *result) costs(system string) string {
	var nodes, clients, busiest []float64
	for _, c := range r.Costs[system] {
		nodes, clients, busiest = append(nodes, c.Nodes), append(clients, c.Clients), append(busiest, c.Busiest)
	}
	if len(nodes) == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f (%.0f) + %.0f", median(nodes), median(busiest), median(clients))
}

// delays formats the median of each field of the delays. It returns "" if there are none.
func delays(list []delay) string {
	var middle, most []float64
	for _, d := range list {
		middle, most = append(middle, d.Median), append(most, d.Most)
	}
	if len(middle) == 0 {
		return ""
	}
	return figure(median(middle)) + " / " + figure(median(most))
}

// goal is Quorate's target in a row: a factor by which it beats another system, or a value in the row's unit.
type goal struct {
	Than            string // a system's name, or empty
	AtLeast, AtMost float64
	Strict          bool // a value equal to the bound misses the goal
	Every           bool // every measurement must meet the goal, not just the median
}

func atLeast(factor float64, than string) goal { return goal{Than: than, AtLeast: factor} }
func atMost(figure float64) goal               { return goal{AtMost: figure} }

// A topic is a group of rows, and has one picture.
const (
	topicAppends  = "appends"
	topicRead     = "read"
	topicOut      = "out"
	topicStores   = "stores"
	topicFailover = "failover"
	topicBig      = "big"
)

var topics = []struct{ id, title string }{
	{topicAppends, "Appends"},
	{topicRead, "Reading, and bytes on disk"},
	{topicOut, "Events into other systems"},
	{topicStores, "Many stores"},
	{topicFailover, "A node dies, a node comes back"},
	{topicBig, "A big store"},
}

func newResult(topic, name, unit string) *result {
	return &result{
		Topic: topic, Name: name, Unit: unit, Values: map[string][]float64{},
		Costs: map[string][]cost{}, Full: map[string][]delay{}, Half: map[string][]delay{}, Errors: map[string]int64{},
		Failed: map[string]string{}, LeftOut: map[string]string{},
	}
}

func (r *result) lower() *result { r.LowerBetter = true; return r }

func (r *result) note(text string) *result { r.Note = text; return r }

func (r *result) goal(g ...goal) *result { r.Goals = append(r.Goals, g...); return r }

// lead returns Quorate's figures and another system's, ordered so that their quotient is above 1 when
// Quorate is better.
func (r *result) lead(system string) (dividends, divisors []float64) {
	if r.LowerBetter {
		return r.Values[system], r.Values[nameQuorate]
	}
	return r.Values[nameQuorate], r.Values[system]
}

// judge reports for each goal what was reached, and whether that meets the goal.
func (r *result) judge() (lines []string, met bool) {
	met = true
	for _, g := range r.Goals {
		line, ok := r.judgeOne(g)
		lines, met = append(lines, line), met && ok
	}
	return lines, met
}

func (r *result) judgeOne(g goal) (string, bool) {
	values, unit := r.Values[nameQuorate], ""
	if g.Than != "" {
		values, unit = pairs(r.lead(g.Than)), "×"
	}
	sign, strict, bound := "≥ ", "> ", g.AtLeast
	if g.AtMost > 0 {
		sign, strict, bound = "≤ ", "< ", g.AtMost
	}
	if g.Strict {
		sign = strict
	}
	want := sign + short(bound) + unit
	if g.Than != "" {
		want += " " + g.Than
	}
	if len(values) == 0 {
		return "goal " + want + ": not measured", false
	}
	got := median(values)
	switch {
	case g.Every && g.AtMost > 0:
		got = slices.Max(values)
	case g.Every:
		got = slices.Min(values)
	}
	ok := got > bound
	if g.AtMost > 0 {
		ok = got < bound
	}
	ok = ok || got == bound && !g.Strict
	verdict := "missed"
	if ok {
		verdict = "met"
	}
	return fmt.Sprintf("goal %s: %s%s, %s", want, figure(got), unit, verdict), ok
}

// verdicts summarizes a run in a few lines.
func (r *report) verdicts() (lines []string) {
	met, goals := 0, 0
	for _, row := range r.Rows {
		for _, g := range row.Goals {
			line, ok := row.judgeOne(g)
			goals++
			if ok {
				met++
			}
			lines = append(lines, fmt.Sprintf("%-70s %s", row.Name, line))
		}
	}
	return append(lines, fmt.Sprintf("%d of %d goals met", met, goals))
}

// text is the row as the terminal shows it.
func (r *result) text(systems []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s (%s)\n", r.Name, r.Unit)
	for _, s := range systems {
		v := r.Values[s]
		switch {
		case len(v) > 0:
			fmt.Fprintf(&b, "  %-24s %s", s, spread(v))
			if s != nameQuorate && len(r.Values[nameQuorate]) > 0 {
				fmt.Fprintf(&b, "   Quorate's lead: %s", ratios(r.lead(s)))
			}
		case r.LeftOut[s] != "":
			fmt.Fprintf(&b, "  %-24s left out: %s", s, r.LeftOut[s])
		case r.Failed[s] == "":
			continue
		default:
			fmt.Fprintf(&b, "  %-24s", s)
		}
		if c := r.costs(s); c != "" {
			fmt.Fprintf(&b, "   %s µs", c)
		}
		if d := delays(r.Half[s]); d != "" {
			fmt.Fprintf(&b, "   %s ms, at half of the rate %s ms", delays(r.Full[s]), d)
		}
		if e := r.Errors[s]; e > 0 {
			fmt.Fprintf(&b, "   %s", errorCount(e))
		}
		if f := r.Failed[s]; f != "" {
			fmt.Fprintf(&b, "   FAILED: %s", f)
		}
		b.WriteString("\n")
	}
	lines, _ := r.judge()
	for _, line := range lines {
		fmt.Fprintf(&b, "  %s\n", line)
	}
	return b.String()
}

func errorCount(n int64) string {
	if n == 1 {
		return "1 error"
	}
	return fmt.Sprintf("%d errors", n)
}

// spread formats the values as min / median / max.
func spread(v []float64) string {
	if len(v) == 1 {
		return figure(v[0])
	}
	return fmt.Sprintf("%s / %s / %s", figure(slices.Min(v)), figure(median(v)), figure(slices.Max(v)))
}

func median(v []float64) float64 {
	s := slices.Sorted(slices.Values(v))
	if n := len(s); n%2 == 0 {
		return (s[n/2-1] + s[n/2]) / 2
	}
	return s[len(s)/2]
}

// pairs returns the ratios of measurements that were taken one after the other.
func pairs(a, b []float64) (r []float64) {
	for i := range min(len(a), len(b)) {
		if b[i] != 0 {
			r = append(r, a[i]/b[i])
		}
	}
	return r
}

// ratios formats the ratios of paired measurements as min / median / max.
func ratios(a, b []float64) string {
	r := pairs(a, b)
	switch len(r) {
	case 0:
		return "?"
	case 1:
		return fmt.Sprintf("×%.2f", r[0])
	}
	return fmt.Sprintf("×%.2f / ×%.2f / ×%.2f", slices.Min(r), median(r), slices.Max(r))
}

func figure(v float64) string {
	switch {
	case v >= 1e6:
		return fmt.Sprintf("%.2f M", v/1e6)
	case v >= 100:
		return thousands(int(math.Round(v)))
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// short formats a configured figure, such as a goal: 2, 0.05, 1.5.
func short(v float64) string { return fmt.Sprintf("%g", v) }
