package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	quorateclient "github.com/quorate/quorate/client"
)

// feed compares quorate feed with a publisher that has the same messages in memory.
func (b *bench) feed(ctx context.Context) {
	feed := newResult(topicOut, "feed: "+thousands(viewEvents)+" events into a stream of JetStream", "events/s").
		note("quorate feed from its start to the last message; 256 bytes and one subject per event; " +
			"three replicas, with JetStream's default settings")
	limit := newResult(topicOut, "feed: its limit, a plain publisher of the finished messages", "events/s")
	if ctx.Err() != nil || !b.wanted(feed, limit) || b.late(feed, limit) {
		return
	}
	q := &quorate{dir: filepath.Join(b.dir, "feed"), binary: b.quorate, title: nameQuorate}
	defer q.stop()
	if err := b.feedOf(ctx, q, feed, limit); err != nil {
		fail(ctx, q, err, feed, limit)
	}
	b.add(ctx, feed, limit)
}

func (b *bench) feedOf(ctx context.Context, q *quorate, feed, limit *result) error {
	j := &jetStream{dir: filepath.Join(b.dir, "feed-js"), binary: b.nats}
	defer j.stop()
	if err := j.start(ctx); err != nil {
		return err
	}
	if _, err := q.startWithOrders(ctx); err != nil {
		return err
	}
	messages, err := q.messages(ctx)
	if err != nil {
		return err
	}
	b.progress("%s: %d rounds", feed.Name, b.rounds)
	for range b.rounds {
		rate, err := j.rateOf(ctx, func(ctx context.Context, url string) error {
			out, err := exec.CommandContext(ctx, q.binary, "feed", "b0", "--to", url, "--stream", "b0",
				"--server", q.natsURLs()).CombinedOutput()
			return fmt.Errorf("%v: %s", err, out)
		})
		feed.took(ctx, q, rate, err)
		rate, err = j.rateOf(ctx, func(ctx context.Context, url string) error { return publishAll(ctx, url, messages) })
		limit.took(ctx, q, rate, err)
	}
	return nil
}

// messages returns the events of the store b0 with the headers of live events.
func (q *quorate) messages(ctx context.Context) (messages []*nats.Msg, err error) {
	for e, err := range q.reader.Store("b0").ReadAll(ctx, quorateclient.ReadOptions{}) {
		if err != nil {
			return nil, err
		}
		m := &nats.Msg{
			Subject: "b0." + e.Stream, Data: e.Body(), Header: nats.Header{"content-type": {"application/json"}},
		}
		for name, value := range e.CloudAttributes(q.reader.Subjects().Source("b0")) {
			m.Header.Set("ce-"+name, value)
		}
		messages = append(messages, m)
	}
	return messages, nil
}

// rateOf measures how fast publish fills a new JetStream stream b0 through the stream's leader. It cancels
// publish once all messages have arrived.
func (j *jetStream) rateOf(ctx context.Context, publish func(ctx context.Context, url string) error) (float64, error) {
	if err := j.store(ctx, 0); err != nil {
		return 0, err
	}
	defer j.js.DeleteStream(ctx, "b0")
	stream, err := j.js.Stream(ctx, "b0")
	if err != nil {
		return 0, err
	}
	leader, _, err := j.leaderOfMost(ctx)
	if err != nil {
		return 0, err
	}
	running, stop := context.WithTimeout(ctx, 2*time.Minute)
	defer stop()
	began, ended := time.Now(), make(chan error, 1)
	go func() { ended <- publish(running, strings.Split(j.natsURLs(), ",")[leader]); stop() }()
	for err == nil && stream.CachedInfo().State.Msgs != viewEvents {
		time.Sleep(10 * time.Millisecond)
		_, err = stream.Info(running)
	}
	took := time.Since(began)
	stop()
	if why := <-ended; err != nil {
		return 0, errors.Join(err, why)
	}
	return viewEvents / took.Seconds(), nil
}

// publishAll keeps up to 4,000 messages in flight. Like a feed, it keeps running until ctx is done.
func publishAll(ctx context.Context, url string, messages []*nats.Msg) error {
	nc, err := connect(url)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	for i := 0; i < len(messages) && err == nil; i++ {
		_, err = js.PublishMsgAsync(messages[i], jetstream.WithStallWait(time.Minute))
	}
	if err == nil {
		<-ctx.Done()
	}
	return err
}
