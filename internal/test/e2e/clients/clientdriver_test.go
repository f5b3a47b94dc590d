package clients

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const clientsDir = "../../../../clients"

// language says how the driver of one of the clients is run.
type language struct {
	name, client, driver string
	runtime              string
}

// httpClients speak HTTP. The Go client speaks NATS, and its driver runs in this process.
var httpClients = []language{
	{"javascript", "javascript/quorate.mjs", "driver.mjs", "node"},
	{"python", "python/quorate.py", "driver.py", "python3"},
	{"asyncio", "python/quorate.py", "driver.py", "python3"},
	{"java", "java/Quorate.java", "Driver.java", "javac"},
}

func (l language) overHTTP() bool { return l.runtime != "" }

func (l language) skip(t *testing.T) {
	t.Skipf("NOT RUN: there is no %s; make e2e installs it, as root on Debian", l.runtime)
}

// command copies the client's one file beside its driver, as a user may, and returns the driver's command.
func (l language) command(t *testing.T) *exec.Cmd {
	t.Helper()
	dir := t.TempDir()
	e2e.Run(t, "cp", filepath.Join(clientsDir, l.client), filepath.Join("testdata/clients", l.driver), dir)
	args := []string{"python3", l.driver, l.name}
	switch l.runtime {
	case "node":
		args = []string{"node", "--expose-gc", l.driver}
	case "javac":
		e2e.Run(t, "javac", "-J-XX:TieredStopAtLevel=1", "--release", "17",
			filepath.Join(dir, "Quorate.java"), filepath.Join(dir, l.driver))
		args = []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", ".", "Driver"}
	}
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	return cmd
}

// obj is a JSON object.
type obj = map[string]any

// driver is a program that calls one of the clients. It reads commands, one JSON object per line, and runs
// them concurrently. Each has a number, "call", and an "op":
//
//	new      urls, token or tokens (which a function returns in turn), timeout, try_timeout, silence, trace
//	append   client, store, stream, events, expected, conditions
//	request  client, subject, body
//	read     client, store, selection, take (leave the loop after so many events)
//	follow   client, store, selection
//	update   client, store, stream, most, attempts, id, incarnation, hold
//	decide   the same, for the events that have the stream's name as a tag
//	consume  client, store, subscription, create, erasures, failures, hold
//	resend   client, target (the command that has failed)
//	stop     target
//	release  target
//
// The token function hangs or fails at the tokens "hangs" and "fails". In Python and Java, it reports an event before
// it hangs. With trace, each span gets that traceparent.
//
// The state of a decision is the number of events. Below most, it appends an event with that number. It reports
// each state that it decides on as the position of an event, and with hold then waits for its release.
//
// The handler of consume goes by an event's type. Fails throws, the first "failures" times. Parks is parked, and
// Later is postponed once by as many milliseconds as its data says. Waits waits for the release, and Last stops
// the consumer.
//
// The driver prints a line for each event, each retry, each span and the end of each command.
type driver struct {
	language
	in    io.Writer
	ended chan struct{}
	mu    sync.Mutex
	calls []*driverCall
}

type driverEvent struct {
	api.Event
	Store       string
	Incarnation uint64
	Checkpoint  string
	Attempt     int
	Due         time.Time
}

type driverSpan struct {
	Kind, Store, Subscription string
	Events                    int
	Cause                     struct{ Traceparent string }
	Continues, Failed         bool
}

// driverLine is a line that a driver prints.
type driverLine struct {
	driverEnd
	Call  int
	Event *driverEvent
	Span  *driverSpan
	Retry string
	Done  bool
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
	spans   []driverSpan
	retries []string // the URLs that have failed
}

// startDriver starts a driver that lives as long as t.
func startDriver(t *testing.T, l language) *driver {
	t.Helper()
	cmd := l.command(t)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	e2e.Succeeds(t)(nil, err)
	out, err := cmd.StdoutPipe()
	e2e.Succeeds(t)(nil, err)
	e2e.Succeeds(t)(nil, cmd.Start())
	d := &driver{language: l, in: in, ended: make(chan struct{})}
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
		var line driverLine
		if err := lines.Decode(&line); err != nil {
			return err
		}
		d.take(line)
	}
}

func (d *driver) take(line driverLine) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch c := d.calls[line.Call]; {
	case line.Done:
		c.end = line.driverEnd
		close(c.done)
	case line.Event != nil:
		c.events = append(c.events, *line.Event)
	case line.Span != nil:
		c.spans = append(c.spans, *line.Span)
	default:
		c.retries = append(c.retries, line.Retry)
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

// release lets a decision or a handler continue.
func (c *driverCall) release(t *testing.T) *driverCall {
	t.Helper()
	c.d.start("release", obj{"target": c.number}).succeeds(t)
	return c
}

// gets waits until the call has reported an event for which is returns true, and returns that.
func (c *driverCall) gets(t *testing.T, what string, is func(driverEvent) bool) (found driverEvent) {
	t.Helper()
	testcluster.Eventually(t, fmt.Sprintf("%s in %s gets %s", c.op, c.d.name, what), func() error {
		events, _ := c.seen()
		if i := slices.IndexFunc(events, is); i >= 0 {
			found = events[i]
			return nil
		}
		select {
		case <-c.done:
			return fmt.Errorf("it has ended: %v", c.end.Error)
		default:
			return fmt.Errorf("it has %d other events", len(events))
		}
	})
	return found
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
