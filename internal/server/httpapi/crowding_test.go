package httpapi

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

func TestStreamsLeaveDescriptorsToTheStores(t *testing.T) {
	m := startMock(t, 1<<20)
	m.taken.Store(1<<20 - spare - 24) // 4 requests and 20 streams are left
	follow := func(status int) {
		t.Helper()
		conn := m.send("GET /v1/s.read.all", following)
		(<-m.asked).Respond([]byte(`{"end":true}`))
		m.gets(conn, status)
	}
	for range 17 {
		follow(200)
	}
	follow(429)
	m.taken.Store(0)
	follow(200)
}

func TestAProbeKeepsNoConnectionOfAFullServer(t *testing.T) {
	m := startMock(t, 32)
	conn := m.send("HEAD /v1/s.read.all", following)
	asked := <-m.asked
	m.connections.most.Store(1)
	asked.Respond([]byte(`{"end":true}`))
	if res := m.gets(conn, 200); !res.Close {
		t.Error("the connection stays open")
	}
}

// TestARefusalReachesAClientThatSendsFirst: such a client would take a broken connection for an unknown outcome.
func TestARefusalReachesAClientThatSendsFirst(t *testing.T) {
	m := startMock(t, 32)
	body := strings.Repeat(" ", 3*api.MaxAppendRequest)
	conn := m.send("POST /v1/s.write.append.a", fmt.Sprintf("Content-Length: %d\r\n\r\n", len(body)))
	if _, err := io.WriteString(conn, body); err != nil {
		t.Fatal(err)
	}
	m.gets(conn, http.StatusRequestEntityTooLarge)

	m.awaitRequests(2)
	m.requests.Acquire(" s", 2)
	conn = m.send("POST /v1/s.write.append.a", fmt.Sprintf("Content-Length: %d\r\n\r\n", len(body)))
	if _, err := io.WriteString(conn, body); err != nil {
		t.Fatal(err)
	}
	m.gets(conn, http.StatusTooManyRequests)
}

func TestAnInboxDropsNoReply(t *testing.T) {
	m := startMock(t, 32)
	l := must(m.links.get(linkKey{}))
	replied := make(chan error, 1)
	go func() { // ends with the reply
		_, err := l.request(t.Context(), nats.NewMsg("es.s.read.info"))
		replied <- err
	}()
	asked := <-m.asked
	l.mu.Lock() // as if the inbox's goroutine got no processor
	for range nats.DefaultSubPendingBytesLimit>>20 + 2 {
		must(0, l.nc.Publish(l.prefix+"other", make([]byte, 1<<20)))
		must(0, l.nc.Flush())
	}
	must(0, l.nc.Publish(asked.Reply, make([]byte, 1<<20)))
	must(0, l.nc.Flush())
	l.mu.Unlock()
	if err := l.nc.LastError(); err != nil {
		t.Fatal(err)
	}
	must(0, <-replied)
}

func TestSeveralTokensInAURL(t *testing.T) {
	m := startMock(t, 32)
	m.gets(m.send("GET /v1/s.read.all?access_token=a&access_token=b", "\r\n"), 400)
	m.gets(m.send("GET /v1/s.read.all?access_token=&access_token=b&access_token=b", "\r\n"), 401)
}

func TestAStoreHasAShareOfTheDecoders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, decoding, end := &Server{budgets: newBudgets(1 << 30)}, map[string]*atomic.Int64{}, make(chan struct{})
		decode := func(share string, requests int) {
			count := new(atomic.Int64)
			decoding[share] = count
			for range requests {
				x := &exchange{server: s, share: share, link: &link{inbox: &inbox{open: t.Context()}}}
				go x.decode(10_000, func() *api.Error { // ends with end
					count.Add(1)
					<-end
					return nil
				})
			}
			synctest.Wait()
		}
		decode("busy", 1000)
		decode("other", 1)
		if busy, other := decoding["busy"].Load(), decoding["other"].Load(); busy != int64(runtime.GOMAXPROCS(0)) ||
			other != 1 {
			t.Errorf("%d requests of the busy store are being decoded, and %d of the other", busy, other)
		}
		close(end)
		synctest.Wait()
	})
}

func TestTheNodeCatchesUpAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries := 0
		p := newPauses(func(context.Context) bool { tries++; return tries > 1 })
		after := func(d time.Duration, want int) {
			t.Helper()
			<-time.After(d)
			if p.await(t.Context()); tries != want {
				t.Errorf("after %v, the node has tried %d times to catch up, want %d", d, tries, want)
			}
		}
		after(0, 0)
		after(configsvc.UnnoticedPause, 0)
		after(configsvc.UnnoticedPause+1, 2)
		go p.pulse.Take(t.Context()) // ends with the test
		after(time.Minute, 2)
	})
}

func TestANodeThatCannotCatchUpAfterAPauseKeepsTrying(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reachable atomic.Bool
		p := newPauses(func(context.Context) bool { return reachable.Load() })
		p.await(t.Context())
		<-time.After(configsvc.UnnoticedPause + 1)
		if p.await(t.Context()); !p.failed.Load() {
			t.Error("the node trusts its users")
		}
		reachable.Store(true)
		if <-time.After(2 * catchUpEvery); p.failed.Load() {
			t.Error("the node has not caught up")
		}
	})
}

func TestWaitsThatBeganEarlierLeaveRoomForConnections(t *testing.T) {
	m := startMock(t, 1<<20)
	for range 2 * spare {
		m.send("GET /v1/s.read.all?wait_ms=60000", "\r\n")
		<-m.asked
	}
	m.taken.Store(1 << 20)
	conn := m.send("GET /v1/other.read.info", "\r\n")
	(<-m.asked).Respond([]byte("{}"))
	m.gets(conn, 200)
}

func TestFewStreamsOfAStoreAskForPagesAtOnce(t *testing.T) {
	m := startMock(t, 4096)
	for range mostPaced {
		conn := m.send("GET /v1/s.read.all", following)
		(<-m.asked).Respond([]byte("{}")) // the first page is not the last
		m.gets(conn, 200)
		<-m.asked
	}
	m.send("GET /v1/other.read.all", following)
	<-m.asked
	m.news.mu.Lock()
	defer m.news.mu.Unlock()
	for store, want := range map[string]int{"s": mostPaced, "other": 1} {
		if taken := len(m.news.of[store].pacers[" "+store].places); taken != want {
			t.Errorf("the streams of %s have %d places, want %d", store, taken, want)
		}
	}
}

func TestStreamsWaitForAPlaceUnlessTheStoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ends := newPacer(), make(chan *api.Error)
		defer close(ends)
		var begun atomic.Int32
		for range 3 * mostPaced {
			go p.do(t.Context(), func() (*api.ReadResponse, *api.Error) { // ends with the test
				begun.Add(1)
				return nil, <-ends
			})
		}
		for i, step := range []struct {
			err  *api.Error
			want int32
		}{{nil, mostPaced + 1}, {api.ErrOverloaded, mostPaced + 2}, {api.ErrTimeout, 3 * mostPaced}} {
			synctest.Wait()
			ends <- step.err
			synctest.Wait()
			if n := begun.Load(); n != step.want {
				t.Errorf("step %d: %d reads have begun, want %d", i, n, step.want)
			}
		}
	})
}

func TestAStreamThatWaitsForAPositionTakesNoPlace(t *testing.T) {
	m := startMock(t, 4096)
	m.send("GET /v1/s.read.all?min_position=9", following)
	<-m.asked
	m.news.mu.Lock()
	defer m.news.mu.Unlock()
	if len(m.news.of["s"].pacers[" s"].places) > 0 {
		t.Error("it holds up the other streams of its store")
	}
}

func TestAStreamThatWaitsForAPlaceGetsComments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		st := &stream{exchange: new(exchange), pacer: newPacer()}
		st.conn.Store(&near)
		for range mostPaced {
			st.pacer.places <- struct{}{}
		}
		ctx, cancel := context.WithCancel(t.Context())
		go st.awaitPage(ctx, new(time.Now().Add(beatEvery))) // ends with ctx
		got := make([]byte, 6)
		if must(io.ReadFull(far, got)); string(got) != ":\n\n:\n\n" {
			t.Errorf("the client gets %q", got)
		}
		cancel()
	})
}
