package stores

import (
	"slices"
	"testing"
)

func TestNext(t *testing.T) {
	const asked = readForClient | wakeForClient
	for name, row := range map[string]struct {
		facts facts
		step  step
		class class
	}{
		"another node's store": {facts{phase: absent, wants: asked}, rest, none},
		"a new store":          {facts{phase: absent, here: true}, locate, records},
		"a sleeping store":     {facts{phase: closed, here: true}, rest, none},
		"a read": {facts{phase: closed, here: true, wants: readForClient},
			openReadOnly, reads},
		"a read of an open replica": {
			facts{phase: readOnly, here: true, open: true, wants: readForClient}, rest, none,
		},
		"a write":                          {facts{phase: closed, here: true, wants: wakeForClient}, wake, writes},
		"a read waits for no write's turn": {facts{phase: closed, here: true, wants: asked}, openReadOnly, reads},
		"a member waits for no client": {
			facts{phase: closed, here: true, wants: asked | wakeForMember}, wake, members,
		},
		"the scrubber waits for no file": {facts{phase: closed, here: true, wants: asked | readForScrub},
			openReadOnly, members},
		"a client overtakes the backlog": {
			facts{phase: closed, here: true, wants: wakeLater | wakeForClient}, wake, writes,
		},
		"a store that was just created": {
			facts{phase: closed, here: true, wants: wakeLater | wakeForRecord}, wake, records,
		},
		"something is due": {facts{phase: closed, here: true, wants: wakeForAlarm}, wake, alarms},
		"a later alarm delays no backlog": {
			facts{phase: closed, here: true, wants: wakeForAlarm | wakeLater}, wake, backlog,
		},
		"an old disk wakes its stores": {facts{phase: closed, here: true, wants: stale}, wake, backlog},
		"an idle replica frees its file": {
			facts{phase: readOnly, here: true, open: true, wants: idle | wakeLater}, sleep, closes,
		},
		"a write waits for no close or file": {
			facts{phase: readOnly, here: true, open: true, wants: idle | wakeForClient}, wake, writesToOpen,
		},
		"no copy is to be had": {facts{phase: damaged, here: true, lasts: true}, repair, retries},
		"a store in use":       {facts{phase: awake, here: true, open: true, wants: asked}, rest, none},
		"an unused store":      {facts{phase: awake, here: true, open: true, wants: idle}, sleep, sleeps},
		"no sleep before it is confirmed": {
			facts{phase: awake, here: true, open: true, wants: idle | unconfirmed}, confirm, moves,
		},
		"no sleep before it has caught up": {facts{phase: awake, here: true, open: true, wants: idle | stale},
			catchUp, resyncs},
		"the store has moved away": {
			facts{phase: awake, open: true, wants: idle | unconfirmed | stale}, leave, moves,
		},
		"the store moves here": {facts{phase: expected, here: true}, admit, backlog},
		"its turn has come":    {facts{phase: expected, here: true, wants: admitted}, receive, moves},
		"it is being copied": {
			facts{phase: joining, here: true, open: true, wants: unconfirmed | stale}, join, moves,
		},
		"it moves on before it has arrived": {facts{phase: joining, open: true}, leave, moves},
		"a failure that may pass":           {facts{phase: failed, here: true}, retry, retries},
		"it may leave all the same":         {facts{phase: failed, lasts: true}, retry, retries},
		"a failure that lasts":              {facts{phase: failed, here: true, lasts: true, wants: asked}, rest, none},
		"damage closes the replica":         {facts{phase: damaged, here: true, open: true}, setAside, urgent},
		"and then it is copied":             {facts{phase: damaged, here: true}, repair, moves},
		"a deleted store is not woken": {
			facts{phase: closed, here: true, wants: dropped | wakeForMember}, drop, records,
		},
		"a deleted store is not repaired":    {facts{phase: damaged, here: true, wants: dropped}, drop, records},
		"a deleted store is not opened anew": {facts{phase: absent, here: true, wants: dropped}, rest, none},
	} {
		if step, class := next(row.facts); step != row.step || class != row.class {
			t.Errorf("%s: step %d in class %d, want %d in %d", name, step, class, row.step, row.class)
		}
	}
}

// These rules hold whatever the desired state of a replica is.
func TestNextForAllFacts(t *testing.T) {
	all := bounds(mostFiles)
	for p := range phases {
		for wants := range 2 * dropped {
			for flags := range 8 {
				f := facts{phase: p, wants: wants, here: flags&1 != 0, lasts: flags&2 != 0}
				f.open = p.serves() || p == joining || p == damaged && flags&4 != 0
				step, class := next(f)
				needsOpen := slices.Contains(onOpenReplica, step)
				switch b := all[class]; {
				case (step == rest) != (class == none):
					t.Fatalf("%+v: step %d waits in class %d", f, step, class)
				case needsOpen && !f.open, slices.Contains(onClosedReplica, step) && f.open:
					t.Fatalf("%+v: step %d does not fit the replica", f, step)
				case wants.has(dropped) && step != drop && p != absent:
					t.Fatalf("%+v: a deleted store gets step %d", f, step)
				case f.open && b.file && wants.has(wakeForClient):
					t.Fatalf("%+v: a write waits for a file that its replica has", f)
				case step == leave && f.here:
					t.Fatalf("%+v: a replica leaves that is to stay", f)
				case (p == closed || p == readOnly) && wants.has(wakeForMember) &&
					(b.file || b.leader || b.background > 0):
					t.Fatalf("%+v: two nodes may wait for each other in class %d", f, class)
				}
			}
		}
	}
}

var (
	onOpenReplica   = []step{sleep, join, confirm, catchUp, leave, setAside}
	onClosedReplica = []step{locate, openReadOnly, admit, receive, retry, repair}
)
