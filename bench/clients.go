package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// clients compares the clients in other languages with bare requests from their runtimes. The programs in the
// folder clients do the measuring, and print the ratio of each pair.
func (b *bench) clients(ctx context.Context) {
	var rows []*result
	commands := [][]string{{"node", "clients/rate.mjs"}, {"python3", "-B", "clients/rate.py"}}
	for _, of := range [][2]string{{"JavaScript", "fetch"}, {"asyncio", "asyncio's streams"}} {
		name := fmt.Sprintf("the client for %s: appends/s of %d callers", of[0], httpClients)
		rows = append(rows, newResult(topicAppends, name, "times those of bare requests").goal(goal{AtLeast: 0.9}).
			note(fmt.Sprintf("256 bytes, one store; the bare requests use %s, and encode and decode the same JSON; "+
				"medians of %d pairs", of[1], httpPairs)))
	}
	if ctx.Err() != nil || !b.wanted(rows...) || b.late(rows...) {
		return
	}
	q := &quorate{
		dir: filepath.Join(b.dir, "clients"), binary: b.quorate, title: nameQuorate, api: true,
	}
	defer q.stop()
	err := q.start(ctx)
	if err == nil {
		err = makeStores(ctx, q, 0, 1, 1)
	}
	for i := 0; err == nil && i < len(rows); i++ {
		b.progress("%s", rows[i].Name)
		rows[i].Values[nameQuorate], err = numbersOf(ctx,
			append(commands[i], q.addr(0, apiPort), strconv.Itoa(httpClients), strconv.Itoa(httpPairs)))
	}
	if err != nil {
		fail(ctx, q, err, rows...)
	}
	b.add(ctx, rows...)
}

// numbersOf runs a program that prints only numbers.
func numbersOf(ctx context.Context, command []string) (numbers []float64, _ error) {
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
	for word := range strings.FieldsSeq(string(out)) {
		if err == nil {
			numbers = append(numbers, 0)
			numbers[len(numbers)-1], err = strconv.ParseFloat(word, 64)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", command[0], err, out)
	}
	return numbers, nil
}
