package clients

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const clientsDir = "../../../../clients"

// language says how programs that use one of the clients are run.
type language struct {
	name, client, driver string
	fence, example       string // the example's code fence in the clients' README, and its file name
	runtime              string
}

var languages = []language{
	{"javascript", "quorate.mjs", "driver.mjs", "js", "example.mjs", "node"},
	{"python", "quorate.py", "driver.py", "python", "example.py", "python3"},
	{"java", "Quorate.java", "Driver.java", "java", "Example.java", "javac"},
}

func (l language) skip(t *testing.T) {
	t.Skipf("NOT RUN: there is no %s; make e2e installs it, as root on Debian", l.runtime)
}

// prepare copies the client beside its driver and its example, as a user would, and returns the folder.
func (l language) prepare(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	read := func(path ...string) []byte {
		text, err := os.ReadFile(filepath.Join(path...))
		e2e.Succeeds(t)(nil, err)
		return text
	}
	example := regexp.MustCompile("(?s)```" + l.fence + "\n(.*?)```").FindSubmatch(read(clientsDir, "README.md"))
	if example == nil {
		t.Fatalf("the README has no example in %s", l.name)
	}
	for name, text := range map[string][]byte{
		l.client:  read(clientsDir, l.name, l.client),
		l.driver:  read("testdata/clients", l.driver),
		l.example: example[1],
	} {
		e2e.Succeeds(t)(nil, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	if l.runtime == "javac" {
		cmd := exec.CommandContext(t.Context(), "javac", "-J-XX:TieredStopAtLevel=1",
			"--release", "17", l.client, l.driver, l.example)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	return dir
}

func (l language) command(t *testing.T, dir, file string) *exec.Cmd {
	args := []string{l.runtime, file}
	switch l.runtime {
	case "node":
		args = []string{"node", "--expose-gc", file}
	case "javac":
		args = []string{
			"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
			"-cp", ".", strings.TrimSuffix(file, ".java"),
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*testcluster.Patience)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	return cmd
}

// obj is a JSON object.
type obj = map[string]any

// driver is a program that calls one of the clients. It reads commands, one JSON object per line, and runs
// them concurrently. Each has a number, "call", and an "op":
//
//	new      urls, token or tokens (which a function returns in turn), timeout, try_timeout, silence
//	append   client, store, stream, events, expected, conditions
//	request  client, subject, body
//	read     client, store, selection, take (leave the loop after so many events)
//	follow   client, store, selection
//	consume  client, store, subscription, failures
//	stop     target
//
// The handler of consume throws on the first "failures" events of the type Fails, and stops the consumer on
// the type Last. The driver prints a line for each event, each retry and the end of each command.
type driver struct {
	language
	dir   string
	in    io.Writer
	ended chan struct{}
	mu    sync.Mutex
	calls []*driverCall
}

type driverEvent struct {
	api.Event
	Incarnation uint64
	Attempt     int
}

// driverEnd is the result of a command that a driver has executed.
type driverEnd struct {
	Result json.RawMessage
	Error  *api.Error
	Unsent []api.NewEvent // the events attached to an append's error
}

// driverCall is a command sent to a driver. A "new" command also represents the client that it created.
type driverCall struct {
	d       *driver
	number  int
	op      string
	done    chan struct{}
	end     driverEnd
	events  []driverEvent
	retries []string // the URLs that have failed
}

// startDriver starts a driver that lives as long as t.
func startDriver(t *testing.T, l language) *driver {
	t.Helper()
	dir := l.prepare(t)
	cmd := l.command(t, dir, l.driver)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	e2e.Succeeds(t)(nil, err)
	out, err := cmd.StdoutPipe()
	e2e.Succeeds(t)(nil, err)
	e2e.Succeeds(t)(nil, cmd.Start())
	d := &driver{language: l, dir: dir, in: in, ended: make(chan struct{})}
	go func() {
		defer close(d.ended)
		err := d.listen(json.NewDecoder(out))
		cmd.Process.Kill()
		cmd.Wait()
		if t.Context().Err() == nil || stderr.Len() > 0 && t.Failed() {
			t.Errorf("the driver in %s has ended: %v\n%s", l.name, err, &stderr)
		}
	}()
	t.Cleanup(func() { <-d.ended })
	return d
}

func (d *driver) listen(lines *json.Decoder) error {
	for {
		var line struct {
			driverEnd
			Call  int
			Event *driverEvent
			Retry string
			Done  bool
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		d.mu.Lock()
		switch c := d.calls[line.Call]; {
		case line.Done:
			c.end = line.driverEnd
			close(c.done)
		case line.Event != nil:
			c.events = append(c.events, *line.Event)
		default:
			c.retries = append(c.retries, line.Retry)
		}
		d.mu.Unlock()
	}
}

func (d *driver) start(op string, fields obj) *driverCall {
	d.mu.Lock()
	c := &driverCall{d: d, number: len(d.calls), op: op, done: make(chan struct{})}
	d.calls = append(d.calls, c)
	d.mu.Unlock()
	command := obj{"op": op, "call": c.number}
	maps.Copy(command, fields)
	json.NewEncoder(d.in).Encode(command) // a driver that has ended is reported by startDriver
	return c
}

func (d *driver) connect(t *testing.T, urls []string, options obj) *driverCall {
	t.Helper()
	fields := obj{"urls": urls}
	maps.Copy(fields, options)
	return d.start("new", fields).succeeds(t)
}

// start makes this client execute a command.
func (c *driverCall) start(op string, fields obj) *driverCall {
	fields = maps.Clone(fields)
	fields["client"] = c.number
	return c.d.start(op, fields)
}

func (c *driverCall) wait() error {
	select {
	case <-c.done:
		if c.end.Error != nil {
			return c.end.Error
		}
		return nil
	case <-c.d.ended:
		return errors.New("the driver has ended")
	case <-time.After(testcluster.Patience):
		return errors.New("it does not end")
	}
}

func (c *driverCall) succeeds(t *testing.T) *driverCall {
	t.Helper()
	if err := c.wait(); err != nil {
		t.Fatalf("%s in %s: %v", c.op, c.d.name, err)
	}
	return c
}

func (c *driverCall) fails(t *testing.T, code int, name string) *api.Error {
	t.Helper()
	var e *api.Error
	if err := c.wait(); !errors.As(err, &e) || e.Code != code || e.Name != name || e.Description == "" {
		t.Fatalf("%s: got %v, want %d %s", c.op, err, code, name)
	}
	return e
}

// stop ends follow or consume, which must then return without an error.
func (c *driverCall) stop(t *testing.T) {
	t.Helper()
	c.d.start("stop", obj{"target": c.number}).succeeds(t)
	c.succeeds(t)
}

type driverAppended struct {
	api.AppendResponse
	IDs []string
}

func (c *driverCall) appended(t *testing.T) (a driverAppended) {
	t.Helper()
	e2e.Succeeds(t)(nil, json.Unmarshal(c.succeeds(t).end.Result, &a))
	return a
}

func (c *driverCall) seen() (events []driverEvent, retries []string) {
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	return slices.Clip(c.events), slices.Clip(c.retries)
}

func (c *driverCall) positions() (positions []uint64) {
	events, _ := c.seen()
	for _, e := range events {
		positions = append(positions, e.Position)
	}
	return positions
}

// reaches waits until follow or consume has received the event at the position.
func (c *driverCall) reaches(t *testing.T, position uint64) *driverCall {
	t.Helper()
	testcluster.Eventually(t, fmt.Sprintf("%s in %s gets event %d", c.op, c.d.name, position), func() error {
		ended := false
		select {
		case <-c.done:
			ended = true
		default:
		}
		got := c.positions()
		if slices.Contains(got, position) {
			return nil
		}
		if ended {
			t.Fatalf("%s in %s has ended before event %d: %v", c.op, c.d.name, position, c.end.Error)
		}
		return fmt.Errorf("its last are %v", got[max(0, len(got)-10):])
	})
	return c
}

func mustEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %.2000s, want %.2000s", what, fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want))
	}
}

// exactJSON decodes JSON and keeps the digits of its numbers.
func exactJSON(t *testing.T, text []byte) (value any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	e2e.Succeeds(t)(nil, d.Decode(&value))
	return value
}

func ofTypes(types ...string) (events []obj) {
	for _, name := range types {
		events = append(events, obj{"type": name})
	}
	return events
}

func storedEvents(t *testing.T, s *client.Store) (events []api.Event) {
	t.Helper()
	for e, err := range s.ReadAll(t.Context(), client.ReadOptions{}) {
		e2e.Succeeds(t)(nil, err)
		events = append(events, e)
	}
	return events
}
