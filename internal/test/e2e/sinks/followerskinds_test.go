package sinks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// kinds is a set of kinds of follower.
type kinds int

const (
	consumerOfOne kinds = 1 << iota
	consumerOfAll
	viewOfOne
	viewOfAll
	sqlOfOne
	sqlOfAll
	feedOfOne
	feedOfAll
	webhookOfOne
	webhookOfAll
	loopOfAll

	ofOneStore  = consumerOfOne | viewOfOne | sqlOfOne | feedOfOne | webhookOfOne
	everyKind   = loopOfAll<<1 - 1
	goViews     = viewOfOne | viewOfAll
	sqlViews    = sqlOfOne | sqlOfAll
	feeds       = feedOfOne | feedOfAll
	webhooks    = webhookOfOne | webhookOfAll
	subscribers = consumerOfOne | consumerOfAll | webhooks | loopOfAll
)

// kindNames is in the order of the constants.
var kindNames = []string{
	"consumer", "consumers", "view", "views", "sql", "sqls", "feed", "feeds", "webhook", "webhooks", "loop",
}

const (
	followerTimeout = time.Second         // of a webhook's request
	followerAckWait = 4 * followerTimeout // as a webhook derives it
	longestTransit  = 5 * time.Second     // of a message to JetStream, as the feed of a pattern assumes
)

// process is a command, or a goroutine that stands for a user's program.
type process interface {
	Running() bool
	Output() string
	Stop()
}

type command struct{ *testcluster.Command }

func (c command) Stop() {
	if c.Running() {
		c.Signal(syscall.SIGTERM)
	}
	for deadline := time.After(testcluster.Patience); c.Running(); {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-deadline:
			c.Ends(0)
		}
	}
}

// follower is one kind of follower, with its destination and its processes.
type follower struct {
	*trial
	kind         kinds
	name, stores string
	start        func() process
	holdings     func() (holdings, error)
	processes    []process
	model        *model // nil for SQL and JetStream
	gate         *gate
	slow         sync.WaitGroup
	blamed       bool // a proof has cleared it too early
}

func (r *trial) newFollower(index int) *follower {
	f := &follower{
		trial: r, kind: 1 << index, name: r.name + "_" + kindNames[index], stores: r.name + "-*",
		gate: &gate{opened: r.opened},
	}
	r.Cleanup(f.slow.Wait)
	if f.kind&ofOneStore != 0 {
		f.stores = r.a
	}
	if f.kind&(sqlViews|feeds) == 0 {
		f.model = newModel()
		f.holdings = f.model.holdings
	}
	switch {
	case f.kind&sqlViews != 0:
		f.useSQL()
	case f.kind&feeds != 0:
		f.useJetStream()
	case f.kind&webhooks != 0:
		f.useReceiver()
	case f.kind&goViews != 0:
		f.start = f.startView
	case f.kind == loopOfAll:
		f.start = f.startLoop
	default:
		f.start = f.startConsumer
	}
	return f
}

// command starts quorate as the followers' user.
func (f *follower) command(args ...string) process {
	return command{f.c.StartCommand(f.T, []string{
		"QUORATE_USER=" + f.trial.name, "QUORATE_PASSWORD=" + f.token(), "QUORATE_DATABASE=" + f.url,
		"QUORATE_WEBHOOK_SECRET=" + webhookSecret, "QUORATE_TIMEOUT=1m",
		"GOMAXPROCS=1", // dozens of these processes share the machine
	}, args...)}
}

// slowData marks the event that one process of each follower is slow with.
const slowData = "slow-event"

// dataOf returns an event's data without quotes and padding.
func dataOf(raw []byte) string { return strings.Trim(string(raw), `" `) }

// gate holds up the first process that gets the slow event.
type gate struct {
	caught atomic.Bool
	opened <-chan struct{}
}

func (g *gate) catches(data []byte) bool {
	return bytes.Contains(data, []byte(slowData)) && !g.caught.Swap(true)
}

func (g *gate) wait(ctx context.Context) {
	select {
	case <-g.opened:
	case <-ctx.Done():
	}
}

func (f *follower) useReceiver() {
	receiver := f.newReceiver(func(w http.ResponseWriter, h webhook) {
		slow := f.gate.catches(h.Data)
		if slow {
			f.gate.wait(h.Context())
		}
		var body struct{ Timestamp time.Time }
		json.Unmarshal([]byte(h.body), &body) // the receiver has checked it
		// A receiver must not process a request that the sender has given up.
		if !f.model.consume(h.store(), h.Header.Get("webhook-id"), &h.Event, func() bool {
			return h.Context().Err() != nil || slow && time.Since(body.Timestamp) >= followerTimeout
		}) {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	receiver.Start()
	f.start = func() process {
		return f.command("feed", f.stores, "--to", receiver.URL+"/hush", "--name", f.name, "--erasures",
			"--request-timeout", followerTimeout.String(), "--backoff", "50ms", "--max-backoff", "200ms")
	}
}

// followerSQL has no key, so that an event that is applied twice shows.
const followerSQL = `create table NAME (store text, stream text, data text);
-- on *
insert into NAME select store, stream, data #>> '{}' from event;
-- on $erased
delete from NAME using event where NAME.store = event.store and quorate.hash(NAME.stream) = event.stream;
-- on $dropped
delete from NAME using event where NAME.store = event.store;
`

func (f *follower) useSQL() {
	file := f.file(f.name, strings.ReplaceAll(followerSQL, "NAME", f.name))
	f.start = func() process { return f.command("view", "run", f.stores, file) }
	f.holdings = func() (holdings, error) {
		has, row := holdings{}, fact{}
		rows, _ := f.db.Query(f.Context(), "select store, trim(data) from "+f.name) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&row.store, &row.data}, func() error { has[row]++; return nil })
		return has, err
	}
}

func (f *follower) useJetStream() {
	url := f.gatedProxy()
	f.start = func() process { return f.command("feed", f.stores, "--to", url, "--stream", f.name, "--name", f.name) }
	var last holdings
	var lastState string
	f.holdings = func() (holdings, error) {
		stream, err := f.js.Stream(f.Context(), f.name)
		if err != nil {
			return nil, err
		}
		has, info := holdings{}, stream.CachedInfo()
		state := fmt.Sprint(info.Created, info.State)
		if state == lastState {
			return last, nil
		}
		for sequence := max(info.State.FirstSeq, 1); sequence <= info.State.LastSeq; sequence++ {
			m, err := stream.GetMsg(f.Context(), sequence)
			switch {
			case errors.Is(err, jetstream.ErrMsgNotFound):
			case err != nil:
				return nil, err
			case len(m.Data) == 0: // it stands for an event that is gone
			case api.IsPattern(f.stores):
				has[fact{strings.Split(m.Subject, ".")[1], dataOf(m.Data)}]++
			default:
				has[fact{f.stores, dataOf(m.Data)}]++
			}
		}
		last, lastState = has, state
		return has, nil
	}
}

// gatedProxy returns the URL of a way to JetStream on which the slow event waits at the gate. If it waits
// for too long, its connection breaks.
func (f *follower) gatedProxy() string {
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", testcluster.FreePorts(f.T, 1)[0]))
	f.must(err)
	f.Cleanup(func() { listener.Close() })
	target := strings.TrimPrefix(f.hub.URL(), "nats://")
	forward := func(from net.Conn) {
		defer from.Close()
		to, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer to.Close()
		go func() { io.Copy(from, to); from.Close() }() // ends with either connection
		for buffer := make([]byte, 64<<10); err == nil; {
			var n int
			if n, err = from.Read(buffer); f.gate.catches(buffer[:n]) {
				caught := time.Now()
				f.gate.wait(f.Context())
				if f.kind == feedOfAll && time.Since(caught) >= longestTransit {
					return
				}
			}
			to.Write(buffer[:n]) // if this fails, so does the copy in the other direction
		}
	}
	go func() { // ends with the listener
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go forward(conn)
		}
	}()
	return "nats://" + listener.Addr().String()
}
