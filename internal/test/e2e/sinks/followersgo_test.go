package sinks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/test/e2e"
)

// This file has the followers that are programs of a user. They know no rule beyond what the manual asks of them.

// programPause is how long such a program waits before it repeats what has failed.
const programPause = 100 * time.Millisecond

// model is a destination in memory, which all processes of one follower share.
type model struct {
	mu sync.Mutex // guards modelState
	modelState
}

type modelState struct {
	rows     map[fact]modelRow
	notices  map[string]bool // the notices of erasures that were followed, since they may be repeated
	progress map[string]client.Progress
}

type modelRow struct {
	stream string
	count  int
}

func newModel() *model {
	return &model{modelState: modelState{map[fact]modelRow{}, map[string]bool{}, map[string]client.Progress{}}}
}

func (m *model) holdings() (holdings, error) {
	has := holdings{}
	for f, row := range m.backup().rows {
		has[f] = row.count
	}
	return has, nil
}

func (m *model) backup() modelState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return modelState{maps.Clone(m.rows), maps.Clone(m.notices), maps.Clone(m.progress)}
}

func (m *model) change(do func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return do()
}

func (m *modelState) insert(store string, e *api.Event) {
	f := fact{store, dataOf(e.Data)}
	m.rows[f] = modelRow{e.Stream, m.rows[f].count + 1}
}

// remove deletes the rows of the stream with this hash or, if it is empty, of the whole store.
func (m *modelState) remove(store, hash string) {
	maps.DeleteFunc(m.rows, func(f fact, row modelRow) bool {
		return f.store == store && (hash == "" || hash == fmt.Sprintf("%x", api.StreamHash(row.stream)))
	})
}

// consume processes an event or a notice, unless its delivery has lapsed. id is the same for each repeat.
func (m *model) consume(store, id string, e *api.Event, lapsed func() bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case lapsed():
		return false
	case e.Position > 0:
		m.insert(store, e)
	case m.notices[id]:
	case e.Type == api.DroppedType:
		m.notices[id] = true
		m.remove(store, "")
	default:
		m.notices[id] = true
		m.remove(store, e.Stream)
	}
	return true
}

// program is a process of a follower that runs as a goroutine.
type program struct {
	stop func()
	mu   sync.Mutex // guards said
	said []string
}

func (p *program) Running() bool { return true }
func (p *program) Stop()         { p.stop() }

func (p *program) Output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.said, "\n")
}

func (p *program) log(store string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if line := fmt.Sprint(store, ": ", err); err != nil && (p.said == nil || p.said[len(p.said)-1] != line) {
		p.said = append(p.said, line)
	}
}

// startProgram calls run again whenever it returns, and logs its error.
func (f *follower) startProgram(run func(context.Context, *program, *client.Client) error) process {
	p, cl := new(program), client.New(f.c.Connect(f.login()), client.WithTryTimeout(3*time.Second))
	p.stop = e2e.Background(f.T, func(ctx context.Context) {
		for ; ctx.Err() == nil; watch.Pause(ctx, programPause) {
			p.log(f.stores, run(ctx, p, cl))
		}
	})
	return p
}

// handle processes a delivery, and calls ack. The slow event stays in flight while the caller fetches others.
func (f *follower) handle(ctx context.Context, store string, e api.Event, ack func()) {
	id := fmt.Sprint(store, e.ID, e.Time.UnixMicro())
	if !f.gate.catches(e.Data) {
		f.model.consume(store, id, &e, func() bool { return false })
		ack()
		return
	}
	f.slow.Go(func() { // ends when the gate opens
		f.gate.wait(ctx)
		// A consumer must finish within ack_wait. The delivery began after the event was written.
		if f.model.consume(store, id, &e, func() bool { return time.Since(e.Time) >= followerAckWait }) {
			ack()
		}
	})
}

var followerConfig = api.SubscriptionConfig{AckWaitMS: int(followerAckWait.Milliseconds()), MaxAttempts: -1}

func (f *follower) startConsumer() process {
	return f.startProgram(func(ctx context.Context, p *program, cl *client.Client) error {
		store := cl.Store(f.stores)
		messages := store.Subscription(f.name).Messages(ctx, client.ConsumeOptions{Erasures: true})
		if api.IsPattern(f.stores) {
			all := cl.Across(f.stores).Subscription(f.name, followerConfig)
			all.Erasures, all.OnStuck = true, p.log
			messages = all.Messages(ctx, client.ConsumeOptions{})
		}
		for m, err := range messages {
			if errors.Is(err, api.ErrSubscriptionNotFound) {
				// An empty store may be about to be restored, and a write would prevent that.
				if info, failed := store.Info(ctx); failed == nil && info.LastPosition > 0 && !info.Restoring {
					_, err = store.Subscription(f.name).Create(ctx, followerConfig)
				}
			}
			if m == nil {
				return err
			}
			f.handle(ctx, m.Store().Name(), m.Event, func() { m.Ack() })
		}
		return nil
	})
}

// startLoop fetches and acknowledges over HTTP. Each request goes to the next node.
func (f *follower) startLoop() process {
	var turn sync.Mutex // guards next
	var next int
	post := func(ctx context.Context, verb string, request any, reply interface{ Failure() *api.Error }) error {
		turn.Lock()
		next++
		url := f.c.Nodes[next%len(f.c.Nodes)].API + "/v1/cluster.write." + verb + "." + f.name
		turn.Unlock()
		body, _ := json.Marshal(request) // it has only strings and numbers
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
		if err != nil {
			return err
		}
		r.Header.Set("Authorization", "Bearer "+f.token())
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if err := json.NewDecoder(res.Body).Decode(reply); err != nil || reply.Failure() == nil {
			return err
		}
		return reply.Failure()
	}
	fetch := map[string]any{"stores": f.stores, "erasures": true, "wait_ms": 1000, "config": followerConfig}
	return f.startProgram(func(ctx context.Context, p *program, _ *client.Client) error {
		for {
			var res api.FetchResponse
			if err := post(ctx, "fetch", fetch, &res); err != nil {
				return err
			}
			for _, stuck := range res.StuckStores {
				p.log(stuck.Store, stuck.Error)
			}
			for _, e := range res.Events {
				f.handle(ctx, e.Store, e.Event, func() {
					for range f.c.Nodes { // like a proxy, it passes over a node that is down
						err := post(ctx, "ack", api.AckRequest{Receipts: []string{e.Receipt}}, new(api.AckResponse))
						if p.log(e.Store, err); err == nil {
							return
						}
					}
				})
			}
		}
	})
}

func (f *follower) applyBatch(ctx context.Context, b client.StoreBatch) error {
	for _, e := range b.Events {
		if f.gate.catches(e.Data) {
			f.gate.wait(ctx)
		}
	}
	return f.model.change(func() error {
		p := f.model.progress[b.Store]
		if p.Checkpoint != b.From {
			return client.ErrCheckpointMoved
		}
		for i := range b.Events {
			f.model.insert(b.Store, &b.Events[i])
		}
		f.model.progress[b.Store] = client.Progress{Checkpoint: b.To, Erased: p.Erased, History: b.History}
		return nil
	})
}

func (f *follower) eraseRows(_ context.Context, store string, erased []api.Erasure, to client.ErasureMark) error {
	return f.model.change(func() error {
		for _, e := range erased {
			f.model.remove(store, e.Event().Stream)
		}
		if p, known := f.model.progress[store]; known {
			p.Erased = to
			f.model.progress[store] = p
		}
		return nil
	})
}

func (f *follower) dropRows(_ context.Context, store string) error {
	return f.model.change(func() error {
		f.model.remove(store, "")
		delete(f.model.progress, store)
		return nil
	})
}

func (f *follower) startView() process {
	return f.startProgram(func(ctx context.Context, p *program, cl *client.Client) error {
		if api.IsPattern(f.stores) {
			return (&client.Views{
				Stores: cl.Across(f.stores), Name: f.name, OnStuck: p.log,
				Apply: f.applyBatch, Erase: f.eraseRows, Drop: f.dropRows,
				Load: func(context.Context) (map[string]client.Progress, error) {
					return f.model.backup().progress, nil
				},
			}).Run(ctx)
		}
		at := f.model.backup().progress[f.stores]
		return (&client.View{
			Store: cl.Store(f.stores), Name: f.name, Erased: at.Erased, History: at.History,
			Load: func(context.Context) (client.Checkpoint, error) { return at.Checkpoint, nil },
			Drop: func(ctx context.Context) error { return f.dropRows(ctx, f.stores) },
			Apply: func(ctx context.Context, b client.Batch) error {
				return f.applyBatch(ctx, client.StoreBatch{Store: f.stores, Batch: b})
			},
			Erase: func(ctx context.Context, erased []api.Erasure, to client.ErasureMark) error {
				return f.eraseRows(ctx, f.stores, erased, to)
			},
		}).Run(ctx)
	})
}
