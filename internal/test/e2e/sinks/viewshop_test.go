package sinks

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// countsSQL counts with n = n + 1, which reveals an event that is counted twice.
const countsSQL = `create table counts (type text primary key, n bigint);
-- on *
insert into counts select type, 1 from event on conflict (type) do update set n = counts.n + 1;
`

// viewShop is a store, and a database with an ordinary user who owns it. All three have the same name.
type viewShop struct {
	*testing.T
	c         *testcluster.Cluster
	pg        *testcluster.Postgres
	cl        *client.Client
	store     *client.Store
	name, dir string
	url       string
}

func newViewShop(t *testing.T, c *testcluster.Cluster, pg *testcluster.Postgres, name string) *viewShop {
	s := &viewShop{T: t, c: c, pg: pg, cl: c.Client(), name: name, dir: t.TempDir(), url: pg.URL}
	c.CreateStore(s.cl, name)
	s.sql("create user " + name + " createrole")
	s.sql("create database " + name + " owner " + name)
	s.store, s.url = s.cl.Store(name), pg.URLOf(name+":hush", name)
	return s
}

func (s *viewShop) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// manualSQL is the first view of the manual.
func (s *viewShop) manualSQL() string { return s.sqlOf("guides/views.md") }

// sqlOf returns the first SQL on a page of the manual.
func (s *viewShop) sqlOf(name string) string {
	return regexp.MustCompile("(?s)```sql\n(.*?)```").FindStringSubmatch(e2e.ManualPage(s.T, name))[1]
}

func (s *viewShop) file(name, sql string) string {
	path := filepath.Join(s.dir, name+".sql")
	s.must(os.WriteFile(path, []byte(sql), 0o600))
	return path
}

func (s *viewShop) view(verb string, args ...string) *testcluster.Command {
	return s.c.StartCommand(s.T, []string{"QUORATE_DATABASE=" + s.url},
		append([]string{"view", verb, s.name}, args...)...)
}

// add appends events, each written as "stream type data".
func (s *viewShop) add(lines ...string) {
	s.Helper()
	var events []api.NewEvent
	for _, line := range lines {
		words := strings.SplitN(line, " ", 3)
		events = append(events, api.NewEvent{Stream: words[0], Type: words[1], Data: json.RawMessage(words[2])})
	}
	ctx, cancel := context.WithTimeout(s.Context(), testcluster.Patience)
	defer cancel()
	_, err := s.store.AppendSeveral(ctx, events)
	s.must(err)
}

// try returns the rows of the last statement as "a|b, c|d".
func (s *viewShop) try(sql string) (string, error) {
	db, err := pgx.Connect(s.Context(), s.url)
	if err != nil {
		return "", err
	}
	defer db.Close(s.Context())
	results, err := db.PgConn().Exec(s.Context(), sql).ReadAll()
	if err != nil {
		return "", err
	}
	var rows []string
	for _, row := range results[len(results)-1].Rows {
		rows = append(rows, string(bytes.Join(row, []byte("|"))))
	}
	return strings.Join(rows, ", "), nil
}

func (s *viewShop) sql(sql string) string {
	s.Helper()
	rows, err := s.try(sql)
	s.must(err)
	return rows
}

func (s *viewShop) has(sql, want string) {
	s.Helper()
	if got := s.sql(sql); got != want {
		s.Fatalf("%s\n got %s\nwant %s", sql, got, want)
	}
}

// await waits until the view has the store's last event.
func (s *viewShop) await(view string) {
	s.Helper()
	info, err := s.store.Info(s.Context())
	s.must(err)
	testcluster.Eventually(s.T, "view "+view+" has all events", func() error {
		_, err := s.try(fmt.Sprintf("select quorate.wait_for('%s', '%s', %d)", s.name, view, info.LastPosition))
		return err
	})
}

// awaitLeased waits until a running process has the view's lease. A rebuild leaves it vacant, for any process to take.
func (s *viewShop) awaitLeased(view string) {
	s.Helper()
	s.add("leased A 1")
	s.await(view)
}

// connect returns a connection that has run the statements.
func (s *viewShop) connect(sql string) *pgx.Conn {
	db, err := pgx.Connect(s.Context(), s.url)
	s.must(err)
	s.Cleanup(func() { db.Close(context.Background()) })
	_, err = db.Exec(s.Context(), sql)
	s.must(err)
	return db
}
