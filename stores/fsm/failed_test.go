package fsm

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
)

// A failed flush stops the machine before another flush can begin. The next flush would drop the unwritten
// data, and commit later data.
func TestNoFlushFollowsAFailedOne(t *testing.T) {
	cfg := testConfig(filepath.Join(t.TempDir(), "state.db"))
	var fatal []error
	cfg.OnDirty, cfg.OnFatal = func() {}, func(err error) { fatal = append(fatal, err) }
	f, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	// Writes only a key and no event, so positions would not reveal its loss.
	keep := func(index uint64, stream string) {
		c := &StreamChange{Op: StreamMetadata, Stream: stream, Expected: api.ExpectAny, Time: testTime, MaxCount: 5}
		f.Apply(&raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: EncodeBodies([]Body{ChangeBody(c)})})
	}
	full := errors.New("no space left on device")
	f.hookStep = func(step string) error {
		if step == "written" {
			keep(2, "second")
			return full
		}
		return nil
	}
	keep(1, "first")
	f.turn.Lock() // blocks other flushes; the next would start on unlock
	f.file.RLock()
	err = f.flush(func() {})
	ended := f.failure()
	f.file.RUnlock()
	f.turn.Unlock()
	if !errors.Is(err, full) || !errors.Is(ended, full) {
		t.Errorf("the flush failed with %v, and when the next one may begin the machine has ended with %v", err, ended)
	}
	f.hookStep = nil
	if err := f.Flush(); !errors.Is(err, full) {
		t.Errorf("the next flush: %v", err)
	}
	if len(fatal) != 1 || !errors.Is(fatal[0], full) {
		t.Errorf("OnFatal was told %v", fatal)
	}
	crash(t, f)
	again := openAt(t, cfg.Path)
	defer again.Close()
	if applied, _ := again.Applied(); applied != 0 {
		t.Errorf("the file is at entry %d", applied)
	}
}

// A failed step of scavenging also stops the machine, and no space is given back after a commit with an
// unknown outcome.
func TestNothingIsWrittenAfterAFailedStep(t *testing.T) {
	cfg := testConfig(filepath.Join(t.TempDir(), "state.db"))
	cfg.OnDirty, cfg.OnFatal = func() {}, func(error) {}
	f, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer crash(t, f)
	mustApply(t, f, bigEvents("s", 0, 20, 1000))
	truncate(t, f, "s", 15)
	if err := f.Flush(); err != nil {
		t.Fatal(err)
	}
	broken, ended := errors.New("disk broke"), error(nil)
	f.hookStep = func(step string) error {
		if step == "swept" {
			return broken
		}
		return nil
	}
	release, err := f.acquire()
	if err != nil {
		t.Fatal(err)
	}
	cuts, swept, _, err := f.findCuts(sweepEvents, new(Scavenged))
	if err == nil {
		err = f.replace(cuts, swept)
	}
	ended = f.failure()
	release()
	if !errors.Is(err, broken) || !errors.Is(ended, broken) {
		t.Errorf("the step failed with %v, and then the machine has ended with %v", err, ended)
	}
	f.hookStep = func(step string) error {
		t.Errorf("step %q after the failure", step)
		return nil
	}
	release, err = f.acquire()
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	f.sweep.renewed.Store(true)
	if n, more, err := f.punchStep(); n != 0 || more || err != nil {
		t.Errorf("GiveBack: %d, %v, %v", n, more, err)
	}
	if !f.sweep.renewed.Load() {
		t.Error("a step of GiveBack began")
	}
}

// A replica that stops applying keeps what it has applied, and leaves the rest to the log.
func TestStopApplying(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	f := openAt(t, path)
	f.cfg.OnDirty = func() {}
	mustApply(t, f, cmd("s", api.ExpectAny, "a"))
	second := entry(2, cmd("s", api.ExpectAny, "b"), cmd("s", api.ExpectAny, "c"))
	_, _, err := f.batch(func(a *applier) error {
		if _, err := a.entry(second.Data); err != nil {
			t.Error(err)
		}
		f.StopApplying()
		_, err := a.entry(entry(3, cmd("s", api.ExpectAny, "d")).Data)
		return err
	})
	if !errors.Is(err, errStopped) {
		t.Errorf("the batch under way: %v", err)
	}
	if result := f.Apply(&raft.Log{Index: 4, Term: 1, Type: raft.LogConfiguration}); result != nil {
		t.Errorf("a later entry: %v", result)
	}
	if _, err := f.Snapshot(); err == nil {
		t.Error("a snapshot would drop the entries from the log")
	}
	succeed(t, f.Close())

	f = openAt(t, path)
	defer f.Close()
	if applied, _ := f.Applied(); applied != 1 || len(readAll(t, f)) != 1 {
		t.Errorf("the file is at entry %d, with %+v", applied, readAll(t, f))
	}
	if results := f.Apply(second).(Result).Append; results[1].Position != 3 || results[0].Duplicate {
		t.Errorf("the entry after a restart: %+v", results)
	}
}
