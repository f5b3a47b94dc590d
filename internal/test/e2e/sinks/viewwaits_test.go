package sinks

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestViewsThroughAPool: a view works, is rebuilt and is taken over, and leaves nothing in a session.
func TestViewsThroughAPool(t *testing.T) {
	t.Parallel()
	viewTests(t, map[string]func(*viewShop){"one": viewThroughAPool(1), "three": viewThroughAPool(3)})
}

func viewThroughAPool(sessions int) func(*viewShop) {
	return func(s *viewShop) {
		pool := []string{
			"--database", s.pg.StartPool(s.T, s.name, s.name, sessions) +
				"?keepalives=1&keepalives_idle=30&gssencmode=disable", "--on-error", "park",
		}
		file := s.file("counts", "set time zone 'Asia/Tokyo';\n"+
			countsSQL+"-- on A\ncreate temp table scratch as select data::int from event;")
		s.add("a A 1", `a A "none"`, "a A 3")
		first := s.view("run", append(pool, file, "--schema", "reports")...).Says("caught up")
		second := s.view("run", append(pool, file)...).Says("standing by")
		stop := s.writeOrders(10 * time.Millisecond)
		s.view("rebuild", append(pool, file)...).Ends(0)
		s.view("status", pool[:2]...).Ends(0, "running")
		first.Signal(syscall.SIGTERM)
		first.Ends(0)
		second.Says("caught up")
		stop()
		s.await("counts")
		s.has("select position - (select sum(n) from reports.counts) from quorate.views", "1")
		blocker := s.connect("begin; lock table reports.counts")
		s.add("a A 4")
		s.gets("select count(*) from pg_locks where not granted and relation = 'reports.counts'::regclass", "1")
		second.Signal(syscall.SIGTERM)
		second.Ends(0)
		blocker.Close(s.Context())
		s.gets("select count(*) from pg_locks where locktype = 'advisory'", "0")

		other := *s
		other.url, _, _ = strings.Cut(pool[1], "?")
		for range 2 * sessions {
			other.has(`select current_schema, current_setting('timezone'), to_regclass('scratch'), (select count(*) from pg_prepared_statements),
				(select count(*) from pg_locks where locktype = 'advisory'), (select count(*) from pg_settings where source = 'session' and name !~ 'application_name|client_encoding')`, "public|UTC||0|0|0")
		}
		s.gets("select worker = '' or seen < now() - interval '10 s' from quorate.views", "t")
		s.view("delete", append(pool[:2:2], "counts")...).Ends(0)
	}
}

// serves waits until a view or a feed answers with the status code and the text.
func (s *viewShop) serves(port, path string, code int, text string) {
	s.Helper()
	testcluster.Eventually(s.T, path+" says "+text, func() error {
		res, err := http.Get("http://127.0.0.1:" + port + path)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if body, _ := io.ReadAll(res.Body); res.StatusCode != code || !strings.Contains(string(body), text) {
			return fmt.Errorf("%s: %s", res.Status, body)
		}
		return nil
	})
}

// TestViewsThatWait has to wait for the product's real time limits, so its subtests run in parallel.
func TestViewsThatWait(t *testing.T) {
	t.Parallel()
	c, pg := testcluster.Start(t, 1), testcluster.StartPostgres(t)
	var parts sync.WaitGroup
	for name, test := range map[string]func(*viewShop){
		"locked": viewBehindALock, "slow": viewInASlowStatement, "failover": viewAfterASilentFailover,
		"frozen": viewThatIsFrozen, "leaderless": viewWithoutALeader,
	} {
		parts.Go(func() { t.Run(name, func(t *testing.T) { test(newViewShop(t, c, pg, name)) }) })
	}
	parts.Wait()
}

func viewBehindALock(s *viewShop) {
	port := fmt.Sprint(testcluster.FreePorts(s.T, 1)[0])
	run := s.view("run", s.file("counts", countsSQL), "--http", port).Says("caught up")
	blocker := s.connect("set application_name = 'migration'; begin; lock table counts")
	s.add("a A 1")
	s.serves(port, "/readyz", 503, "waits for a lock that is held by process")
	run.Says("user locked, migration")
	blocker.Close(s.Context())
	s.serves(port, "/readyz", 200, "following")
	s.has(countedSQL, "1|1")
}

// viewInASlowStatement: the statement outlasts the lease, and is neither ended nor run twice.
func viewInASlowStatement(s *viewShop) {
	file := s.file("counts", "create sequence tries;\n"+countsSQL+"select nextval('tries'), pg_sleep(13);")
	run := s.view("run", file).Says("caught up")
	s.view("run", file).Says("standing by")
	s.add("a A 1")
	run.Says("busy with a long transaction", "pg_sleep(13)")
	s.gets("select position, last_value from quorate.views, tries", "1|1")
}

// viewAfterASilentFailover: the open connections get no answer and no reset, and new ones work.
func viewAfterASilentFailover(s *viewShop) {
	door, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)
	s.Cleanup(func() { door.Close() })
	at, err := url.Parse(s.url)
	s.must(err)
	var era atomic.Int32
	carry := func(to, from net.Conn, born int32) {
		for buffer := make([]byte, 1<<16); ; {
			n, err := from.Read(buffer)
			if bytes.Contains(buffer[:n], []byte("FAILOVER")) {
				era.CompareAndSwap(0, 1)
			}
			if err != nil || era.Load() != born {
				return
			}
			to.Write(buffer[:n])
		}
	}
	go func(database string) { // exits when the listener is closed
		for client, err := door.Accept(); err == nil; client, err = door.Accept() {
			if server, err := net.Dial("tcp", database); err == nil {
				go carry(client, server, era.Load())
				go func(born int32) {
					carry(server, client, born)
					server.Close()
					io.Copy(io.Discard, client)
					client.Close()
				}(era.Load())
			}
		}
	}(at.Host)
	at.Host = door.Addr().String()
	file := s.file("counts", countsSQL)
	first := s.view("run", file, "--database", at.String()).Says("caught up")
	second := s.view("run", file, "--database", at.String()).Says("standing by")
	s.add("FAILOVER A 1")
	first.Says("trying again", "does not answer")
	second.Says("does not answer")
	s.gets(countedSQL, "1|1")
}

// viewThatIsFrozen uses rotating logins, which are not allowed to end one another's sessions.
func viewThatIsFrozen(s *viewShop) {
	file := s.file("counts", countsSQL)
	start := func(login string) *testcluster.Command {
		s.asAdmin(fmt.Sprintf("create user %s in role frozen; alter role %[1]s set role frozen", login))
		return s.view("run", file, "--database", s.pg.URLOf(login, s.name))
	}
	first := start("monday").Says("caught up")
	second := start("tuesday").Says("standing by")
	blocker := s.connect("begin; lock table counts")
	s.add("a A 1")
	s.gets("select count(*) from pg_locks where not granted and relation = 'counts'::regclass", "1")
	first.Signal(syscall.SIGSTOP)
	blocker.Close(s.Context())
	second.Says("caught up")
	first.Signal(syscall.SIGCONT)
	first.Says("standing by")
	s.has(countedSQL, "1|1")
}

func viewWithoutALeader(s *viewShop) {
	s.c = testcluster.Start(s.T, 3)
	s.cl = s.c.Client()
	s.c.CreateStore(s.cl, s.name)
	s.store = s.cl.Store(s.name)
	s.add("a A 1")
	for _, n := range s.c.Nodes[1:] {
		n.Kill()
	}
	port := fmt.Sprint(testcluster.FreePorts(s.T, 1)[0])
	s.view("run", s.file("counts", countsSQL), "--http", port, "--timeout", "2s")
	s.serves(port, "/readyz", 503, "store leaderless")
	s.c.Nodes[1].Start()
	s.serves(port, "/readyz", 200, "following")
	s.has(countedSQL, "1|1")
}
