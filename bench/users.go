package main

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
)

const (
	userClients = 64
	userPairs   = 24          // pairs of measurements; the effect is smaller than their noise
	userSlice   = time.Second // length of each measurement
)

// pairRows are the rows about what a feature adds to the cost of appends.
type pairRows struct{ rate, time *result }

func newUserRows() pairRows {
	note := fmt.Sprintf("256 bytes, one store; a cluster that requires users, and names them in the events, "+
		"beside one without users; medians of %d pairs", userPairs)
	return pairRows{
		rate: newResult(topicAppends, fmt.Sprintf("%d clients as users: their appends/s", userClients),
			"times those without users").goal(goal{AtLeast: 0.9}).note(note),
		time: newResult(topicAppends, fmt.Sprintf("%d clients as users: the nodes' processor time for an append",
			userClients), "times that without users").
			lower().goal(atMost(1.1)).note(note),
	}
}

// identity is a user's key pair.
type identity struct {
	key  string
	pair nkeys.KeyPair
}

func newIdentity() (i identity, err error) {
	if i.pair, err = nkeys.CreateUser(); err == nil {
		i.key, err = i.pair.PublicKey()
	}
	return i, err
}

// users measures what authenticating clients as users costs.
func (b *bench) users(ctx context.Context) {
	rows := newUserRows()
	b.pair(ctx, rows, func() error { return b.usersOf(ctx, rows) })
}

// pair adds the rows that measure fills, if they are wanted.
func (b *bench) pair(ctx context.Context, rows pairRows, measure func() error) {
	if ctx.Err() != nil || !b.wanted(rows.rate, rows.time) || b.late(rows.rate, rows.time) {
		return
	}
	if err := measure(); err != nil {
		fail(ctx, &quorate{title: nameQuorate}, err, rows.rate, rows.time)
	}
	b.add(ctx, rows.rate, rows.time)
}

func (b *bench) usersOf(ctx context.Context, rows pairRows) error {
	boss, err := newIdentity()
	if err != nil {
		return err
	}
	guarded := &quorate{
		dir: filepath.Join(b.dir, "users"), binary: b.quorate, title: nameQuorate, boss: boss,
	}
	open := &quorate{dir: filepath.Join(b.dir, "no-users"), binary: b.quorate, title: nameQuorate}
	for _, q := range []*quorate{open, guarded} {
		defer q.stop()
		if err := q.start(ctx); err != nil {
			return err
		}
		if err := makeStores(ctx, q, 0, 1, 1); err != nil {
			return err
		}
	}
	if err := guarded.addWriter(ctx); err != nil {
		return err
	}
	return b.alternate(rows, func(which int, scratch *result) (float64, error) {
		return load(ctx, []*quorate{open, guarded}[which], scratch,
			workload{clients: userClients, stores: 1, size: 256}, userSlice)
	})
}

// alternate measures pairs of runs: 0 is without the feature, and 1 with it.
func (b *bench) alternate(rows pairRows, run func(which int, scratch *result) (rate float64, _ error)) error {
	b.progress("%s: %d pairs", rows.rate.Name, userPairs)
	for pair := range userPairs + 1 {
		var rate, cpu [2]float64
		for i := range 2 {
			which := (pair + i) % 2
			scratch := newResult("", "", "")
			v, err := run(which, scratch)
			if err != nil {
				return err
			}
			rate[which], cpu[which] = v, scratch.Costs[nameQuorate][0].Nodes
		}
		if pair > 0 { // the first pair is a warm-up
			rows.rate.Values[nameQuorate] = append(rows.rate.Values[nameQuorate], rate[1]/rate[0])
			rows.time.Values[nameQuorate] = append(rows.time.Values[nameQuorate], cpu[1]/cpu[0])
		}
	}
	return nil
}

// addWriter creates the user that the clients append as from then on.
func (q *quorate) addWriter(ctx context.Context) error {
	writer, err := newIdentity()
	if err != nil {
		return err
	}
	body, err := json.Marshal(map[string]any{
		"keys":   []string{writer.key},
		"grants": []map[string]any{{"role": "writer", "stores": []string{"b0"}}},
	})
	if err != nil {
		return err
	}
	if err := ask(ctx, q.admin, "es.config.write.user_put.bench", body, nil); err != nil {
		return fmt.Errorf("make a user: %w", err)
	}
	q.user = writer
	return nil
}

// login returns the option with which a client of the user connects. Without a user, the option does nothing.
func (i identity) login() nats.Option {
	if i.pair == nil {
		return func(*nats.Options) error { return nil }
	}
	return nats.Nkey(i.key, i.pair.Sign)
}
