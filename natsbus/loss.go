package natsbus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/server/overview"
)

// lossReport describes what giving up a node's disk may cost, and how to avoid that.
type lossReport struct {
	overview.Loss
	node string
}

// mostRefused is the maximum number of stores that a refusal names. The text is also sent in a header.
const mostRefused = 50

// refusal returns the description for the error that refuses the change.
func (l lossReport) refusal() string {
	copies := l.Copies[:min(len(l.Copies), mostRefused)]
	text := fmt.Sprintf("nothing was changed: %s: %s", l.headline(), strings.Join(describeCopies(copies), "; "))
	if more := len(l.Stores) - len(copies); more > 0 {
		text += fmt.Sprintf("; and %s more, see --plan", english.Grouped(more))
	}
	for _, remedy := range l.remedies() {
		text += ". " + strings.ToUpper(remedy[:1]) + remedy[1:]
	}
	return text
}

// steps returns the lines for a plan, or for a change whose loss was accepted.
func (l lossReport) steps(accepted bool) []string {
	if len(l.Stores) == 0 {
		return nil
	}
	steps := []string{l.headline() + ":"}
	for _, line := range describeCopies(l.Copies) {
		steps = append(steps, "  "+line)
	}
	if more := len(l.Stores) - len(l.Copies); more > 0 {
		steps = append(steps, fmt.Sprintf("  and %s more", english.Grouped(more)))
	}
	if !accepted {
		return append(steps, l.remedies()...)
	}
	return append(steps, "if they do not continue, "+overview.LostAdvice)
}

func (l lossReport) headline() string {
	if l.Stopped == 0 {
		return fmt.Sprintf("without the disk of node %s, %s would depend on damaged replicas",
			l.node, english.GroupedCount(len(l.Stores), "store"))
	}
	others := ""
	if slices.ContainsFunc(l.Copies, func(c api.StoreCopies) bool { return len(c.Unknown)+len(c.Damaged) > 0 }) {
		others = ", unless other replicas return or are repaired"
	}
	return fmt.Sprintf("without the disk of node %s, %s can never have a majority of replicas again%s",
		l.node, english.GroupedCount(len(l.Stores), "store"), others)
}

// remedies returns the operator's options, starting with the one that loses least.
func (l lossReport) remedies() []string {
	all := []string{
		"if the disk can be read, " +
			"start the node with it and move these stores first (quorate store update STORE --nodes)",
		"if nodes that may have a copy are down, start them; if replicas are being copied or repaired, wait for them",
	}
	if l.Recoverable {
		all = append(all, fmt.Sprintf("if the disk is gone, the stores can continue with the copies that are left: "+
			"stop all nodes, and run quorate recover --data DIR --lost %s, "+
			"see docs/operations/recovering.md#stores-that-are-lost",
			l.node))
	}
	if l.Stopped == 0 {
		return append(all, "if the disk is gone, add --accept-loss: the stores continue, "+
			"see docs/operations/verifying.md#if-no-replica-is-sound")
	}
	return append(all, "only to give these stores up, add --accept-loss")
}

// describeCopies returns one text for all stores that have the same copies.
func describeCopies(all []api.StoreCopies) []string {
	var texts []string
	stores := make(map[string][]string)
	for _, c := range all {
		text := describeCopy(c)
		if stores[text] == nil {
			texts = append(texts, text)
		}
		stores[text] = append(stores[text], c.Store)
	}
	for i, text := range texts {
		texts[i] = fmt.Sprintf("%s (%s)", strings.Join(stores[text], ", "), text)
	}
	return texts
}

func describeCopy(c api.StoreCopies) string {
	var parts []string
	on := func(what string, nodes []string) {
		if len(nodes) > 0 {
			parts = append(parts, what+" "+strings.Join(nodes, " and "))
		}
	}
	on("sound on", c.Sound)
	for _, m := range c.Moved {
		parts = append(parts, fmt.Sprintf("an older copy in %s on %s", m.Folder, m.Node))
	}
	on("damaged on", c.Damaged)
	on("an unfinished copy on", c.Partial)
	on("not known of", c.Unknown)
	if c.Backup > 0 {
		parts = append(parts, fmt.Sprintf("a backup up to position %d", c.Backup))
	}
	if parts == nil {
		return "no other copy was found"
	}
	return strings.Join(parts, ", ")
}
