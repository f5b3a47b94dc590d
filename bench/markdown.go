package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	beginMark = "<!-- bench:begin -->"
	endMark   = "<!-- bench:end -->"
)

// writeMarkdown puts the tables between the markers in the file, and leaves the rest of the file unchanged.
func writeMarkdown(file string, r *report) error {
	raw, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	text, err := between(string(raw), tables(r))
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return os.WriteFile(file, []byte(text), 0o644)
}

func between(text, middle string) (string, error) {
	before, rest, ok := strings.Cut(text, beginMark)
	_, after, ok2 := strings.Cut(rest, endMark)
	if !ok || !ok2 {
		return "", fmt.Errorf("it has no lines %q and %q", beginMark, endMark)
	}
	return before + beginMark + "\n" + middle + endMark + after, nil
}

// columns is how long a line of prose may be.
const columns = 100

// tables returns a picture, tables of medians and remarks for each topic. Minimum and maximum appear only in
// the pictures.
func tables(r *report) string {
	var b strings.Builder
	b.WriteString("\n" + wrap(fmt.Sprintf("Measured on %s.", cell(r.Machine)), ""))
	fmt.Fprintf(&b, "\nCommand: `%s`\n\n", r.Command)
	b.WriteString(wrap("Figures are medians; the pictures also show the range. "+
		"Brackets have Quorate's lead over that system, as the ratio of the medians. Above 1, Quorate is better: "+
		"×2 means twice the rate, or half the time or size.", ""))
	for _, t := range topics {
		rows := r.of(t.id)
		if len(rows) == 0 {
			continue
		}
		fmt.Fprintf(&b, "\n### %s\n", t.title)
		compared, alone := splitByPeers(rows)
		if len(compared) > 0 {
			fmt.Fprintf(&b, "\n![%s, as bars](%s)\n\n", t.title, pictureName(t.id))
			tableOf(&b, compared, r.Systems, "unit", (*result).cell)
		}
		if len(alone) > 0 {
			b.WriteString("\n")
			tableOf(&b, alone, r.Systems, "unit", (*result).cell)
		}
		costly := slices.DeleteFunc(slices.Clone(rows), func(row *result) bool { return len(row.Costs) == 0 })
		if len(costly) > 0 {
			b.WriteString("\nProcessor time per append, in microseconds, of the three nodes (of the busiest) + " +
				"of the clients:\n\n")
			tableOf(&b, costly, r.Systems, "", func(row *result, system string) string {
				return cmp.Or(row.costs(system), "–")
			})
		}
		b.WriteString(delayTable(rows, r.Systems))
		remarks := remarksOn(rows)
		if len(remarks) > 0 {
			b.WriteString("\n")
		}
		for _, line := range remarks {
			b.WriteString(wrap(cell(line), "- "))
		}
	}
	b.WriteString(profileTable(r.Profiles))
	if len(r.Skipped)+len(r.Failed) > 0 {
		b.WriteString("\nNot measured:\n\n")
		for _, s := range slices.Sorted(maps.Keys(r.Failed)) {
			b.WriteString(wrap(s+": "+cell(r.Failed[s]), "- "))
		}
		for _, line := range r.Skipped {
			b.WriteString(wrap(cell(line), "- "))
		}
	}
	b.WriteString("\n")
	return b.String()
}

// delayTable returns a table of append latencies.
func delayTable(rows []*result, systems []string) string {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row *result) bool { return len(row.Half) == 0 })
	if len(rows) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\n" + wrap("Latency of an append in milliseconds, as the median / the 99th percentile, "+
		"at the highest rate and at half of it:", "") + "\n")
	var both []*result
	for _, row := range rows {
		half := *row
		half.Name, half.Full = row.Name+", half the rate", row.Half
		both = append(both, row, &half)
	}
	tableOf(&b, both, systems, "", func(row *result, system string) string {
		return cmp.Or(delays(row.Full[system]), "–")
	})
	return b.String()
}

// tableOf writes a line for each row, with the function's text for each system. If unit is not empty, it is
// the heading of a column that shows each row's unit. A system that is in none of the rows gets no column.
func tableOf(b *strings.Builder, rows []*result, systems []string, unit string, of func(*result, string) string) {
	systems = slices.DeleteFunc(slices.Clone(systems), func(s string) bool {
		return !slices.ContainsFunc(rows, func(row *result) bool { return row.has(s) })
	})
	head := systems
	if unit != "" {
		head = append([]string{unit}, systems...)
	}
	fmt.Fprintf(b, "| what | %s |\n|%s\n", strings.Join(head, " | "), strings.Repeat("---|", 1+len(head)))
	for _, row := range rows {
		cells := []string{cell(row.Name)}
		if unit != "" {
			cells = append(cells, cell(row.Unit))
		}
		for _, s := range systems {
			cells = append(cells, of(row, s))
		}
		fmt.Fprintf(b, "| %s |\n", strings.Join(cells, " | "))
	}
}

// wrap breaks a paragraph into lines. The first line begins with the list marker, if there is one.
func wrap(text, mark string) string {
	var b strings.Builder
	line := mark
	for word := range strings.FieldsSeq(text) {
		if len(strings.TrimSpace(line)) > len(strings.TrimSpace(mark)) &&
			utf8.RuneCountInString(line)+utf8.RuneCountInString(word) > columns {
			b.WriteString(strings.TrimRight(line, " ") + "\n")
			line = strings.Repeat(" ", len(mark))
		}
		line += word + " "
	}
	b.WriteString(strings.TrimRight(line, " ") + "\n")
	return b.String()
}

// of returns the rows of a topic.
func (r *report) of(topic string) (rows []*result) {
	for _, row := range r.Rows {
		if row.Topic == topic {
			rows = append(rows, row)
		}
	}
	return rows
}

// has reports whether the system was measured in the row, or has failed in it.
func (r *result) has(system string) bool { return len(r.Values[system]) > 0 || r.Failed[system] != "" }

// splitByPeers separates the rows that compare systems from those that have only Quorate.
func splitByPeers(rows []*result) (compared, alone []*result) {
	for _, row := range rows {
		systems := slices.Concat(slices.Collect(maps.Keys(row.Values)), slices.Collect(maps.Keys(row.Failed)))
		if slices.ContainsFunc(systems, func(s string) bool { return s != nameQuorate }) {
			compared = append(compared, row)
		} else {
			alone = append(alone, row)
		}
	}
	return compared, alone
}

// cell returns a system's figure in the row, and how Quorate's figure compares with it.
func (r *result) cell(system string) string {
	var parts []string
	if v := r.Values[system]; len(v) > 0 {
		parts = append(parts, figure(median(v)))
		if system != nameQuorate {
			if a, b := r.lead(system); len(a) > 0 && len(b) > 0 && median(b) != 0 {
				parts = append(parts, fmt.Sprintf("(×%.2f)", median(a)/median(b)))
			}
		}
	}
	if e := r.Errors[system]; e > 0 {
		parts = append(parts, "**"+errorCount(e)+"**")
	}
	if r.Failed[system] != "" {
		parts = append(parts, "**failed**")
	}
	if len(parts) == 0 {
		return "–"
	}
	return strings.Join(parts, " ")
}

// remarksOn returns the remarks that do not fit in the tables. A remark about several rows appears once.
func remarksOn(rows []*result) (lines []string) {
	about := map[string][]string{}
	var notes []string
	for _, row := range rows {
		if row.Note != "" {
			if about[row.Note] == nil {
				notes = append(notes, row.Note)
			}
			about[row.Note] = append(about[row.Note], "*"+row.Name+"*")
		}
	}
	for _, note := range notes {
		names := about[note][0]
		if len(about[note]) > 1 {
			names += " and similar rows"
		}
		lines = append(lines, names+": "+note+".")
	}
	for _, row := range rows {
		for _, s := range slices.Sorted(maps.Keys(row.Failed)) {
			lines = append(lines, fmt.Sprintf("*%s*: %s failed: %s", row.Name, s, row.Failed[s]))
		}
	}
	return append(lines, leftOutOf(rows)...)
}

// leftOutOf lists each reason once, with the rows that it applies to, unless it applies to all rows.
func leftOutOf(rows []*result) (lines []string) {
	about := map[string][]string{}
	for _, row := range rows {
		for s, why := range row.LeftOut {
			key := s + " is left out: " + why + "."
			about[key] = append(about[key], "*"+row.Name+"*")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(about)) {
		switch names := about[key]; {
		case len(names) == len(rows):
		case len(names) > 2:
			key = names[0] + " and similar rows: " + key
		default:
			key = strings.Join(names, " and ") + ": " + key
		}
		lines = append(lines, key)
	}
	return lines
}

// cell escapes a text so that it is not read as table syntax or markup.
func cell(s string) string {
	return strings.NewReplacer("|", "\\|", "\n", " ", "<", "&lt;").Replace(s)
}
