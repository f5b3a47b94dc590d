package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"time"
)

const (
	httpClients = 64
	httpPairs   = 12
	idleStreams = 10_000
	idleStores  = 100
	idlePairs   = 6
	apiPort     = 4 // index into a node's ports
)

// httpRows are the rows about the HTTP API.
type httpRows struct{ rate, memory, cores, others, same *result }

func newHTTPRows() httpRows {
	idle := fmt.Sprintf("HTTP: %d idle streams at one node", idleStreams)
	beside := fmt.Sprintf("%d NATS clients, 256 bytes, one store; medians of %d pairs", httpClients, idlePairs)
	return httpRows{
		rate: newResult(topicAppends, fmt.Sprintf("HTTP: appends/s of %d clients", httpClients),
			"times those over NATS").goal(goal{AtLeast: 0.7}).
			note(fmt.Sprintf("256 bytes, one store, Go's net/http with a connection for each client; "+
				"medians of %d pairs", httpPairs)),
		memory: newResult(topicAppends, idle+": its memory grows by", "MB").lower().goal(atMost(300)).
			note("the highest resident memory during a minute"),
		cores: newResult(topicAppends, idle+": all nodes use", "cores").lower().
			note(fmt.Sprintf("they follow %d stores", idleStores)),
		others: newResult(topicAppends, idle+": appends/s to another store", "times those without streams").
			goal(goal{AtLeast: 0.95}).note(beside),
		same: newResult(topicAppends, idle+": appends/s to their store", "times those without streams").
			goal(goal{AtLeast: 0.95}).note(beside + "; each follows a stream that gets no event"),
	}
}

func (b *bench) http(ctx context.Context) {
	rows := newHTTPRows()
	all := []*result{rows.rate, rows.memory, rows.cores, rows.others, rows.same}
	if ctx.Err() != nil || !b.wanted(all...) || b.late(all...) {
		return
	}
	q := &quorate{
		dir: filepath.Join(b.dir, "http"), binary: b.quorate, title: nameQuorate, api: true,
	}
	defer q.stop()
	if err := b.httpOf(ctx, q, rows); err != nil {
		fail(ctx, q, err, all...)
	}
	b.add(ctx, all...)
}

func (b *bench) httpOf(ctx context.Context, q *quorate, rows httpRows) error {
	if err := q.start(ctx); err != nil {
		return err
	}
	if err := makeStores(ctx, q, 0, 1+idleStores, 8); err != nil {
		return err
	}
	rateOf := func(s system) (float64, error) {
		return load(ctx, s, newResult("", "", ""), workload{clients: httpClients, stores: 1, size: 256}, userSlice)
	}
	ofOthers := func(i int) string { return fmt.Sprintf("b%d.read.all", 1+i%idleStores) }
	if b.wanted(rows.memory, rows.cores) { // measured first, before other loads leave garbage in the node's heap
		before := q.memory(resident)[0]
		end, err := q.follow(ofOthers)
		if err != nil {
			return err
		}
		cores := q.cores(ctx, time.Minute)
		rows.cores.Values[nameQuorate], rows.memory.Values[nameQuorate] = []float64{cores},
			[]float64{q.memory(highest)[0] - before}
		end()
	}
	withStreams := func(path func(int) string) func() (float64, error) {
		return func() (float64, error) {
			end, err := q.follow(path)
			if err != nil {
				return 0, err
			}
			defer end()
			wait(ctx, time.Second) // until all streams are waiting
			return rateOf(q)
		}
	}
	for _, row := range []struct {
		*result
		pairs int
		other func() (float64, error)
	}{
		{rows.rate, httpPairs, func() (float64, error) { return rateOf(overHTTP{q}) }},
		{rows.others, idlePairs, withStreams(ofOthers)},
		{rows.same, idlePairs, withStreams(func(i int) string { return fmt.Sprint("b0.read.stream.idle-", i) })},
	} {
		for pair := 0; pair <= row.pairs && b.wanted(row.result); pair++ {
			b.progress("%s: pair %d", row.Name, pair)
			wait(ctx, time.Second) // until the last streams have ended
			plain, err := rateOf(q)
			if err != nil {
				return err
			}
			other, err := row.other()
			if err != nil {
				return err
			}
			if pair > 0 { // the first pair is a warm-up
				row.Values[nameQuorate] = append(row.Values[nameQuorate], other/plain)
			}
		}
	}
	return nil
}

// follow opens idleStreams server-sent event streams at the first node. end closes them.
func (q *quorate) follow(path func(int) string) (end func(), _ error) {
	conns := make([]net.Conn, idleStreams)
	end = func() {
		for _, conn := range conns {
			if conn != nil {
				conn.Close()
			}
		}
	}
	err := all(len(conns), 32, func(i int) (err error) {
		if conns[i], err = net.Dial("tcp", q.addr(0, apiPort)); err != nil {
			return err
		}
		fmt.Fprintf(conns[i], "GET /v1/%s HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n", path(i))
		conns[i].SetDeadline(time.Now().Add(time.Minute))
		res, err := http.ReadResponse(bufio.NewReaderSize(conns[i], 512), nil)
		if err != nil {
			return err
		}
		return refusalOf(res)
	})
	if err != nil {
		end()
	}
	return end, err
}

func refusalOf(res *http.Response) error {
	if res.StatusCode == http.StatusOK {
		return nil
	}
	body, _ := io.ReadAll(res.Body)
	return fmt.Errorf("%s: %s", res.Status, body)
}

// overHTTP is Quorate with clients of its HTTP API.
type overHTTP struct{ *quorate }

func (o overHTTP) client(node int) (client, error) {
	return httpClient{&http.Transport{DisableCompression: true}, "http://" + o.addr(node, apiPort)}, nil
}

type httpClient struct {
	*http.Transport
	url string
}

func (c httpClient) close() { c.CloseIdleConnections() }

func (c httpClient) append(ctx context.Context, store, writer int, payload []byte) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost,
		fmt.Sprintf("%s/v1/b%d.write.append.w%d", c.url, store, writer), bytes.NewReader(payload))
	if err != nil {
		return err
	}
	r.Header.Set("ce-type", "Benchmarked")
	res, err := c.RoundTrip(r)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if err := refusalOf(res); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, res.Body)
	return err
}
