package stores

// phase is where a store's replica is in its life on this node. DESIGN.md draws the transitions.
type phase uint8

const (
	absent   phase = iota // the node has no replica, or has not looked for it yet
	closed                // its store sleeps; it is opened when it is needed
	opening               // being opened after it was closed
	readOnly              // open for reads, while its store sleeps
	awake                 // open, and takes part in its group
	closing               // about to be closed
	expected              // waiting to be copied from other nodes
	joining               // open, and being copied; it answers no request
	failed                // could not be opened
	damaged               // set aside until it is recopied

	phases
)

// sleeps reports whether the store sleeps, as far as this node knows.
func (p phase) sleeps() bool { return p == closed || p == opening || p == readOnly || p == closing }

// serves reports whether requests may use the replica.
func (p phase) serves() bool { return p == readOnly || p == awake }

// demand is a set of pending requests for a replica to change its state.
type demand uint16

const (
	readForClient demand = 1 << iota
	readForScrub
	wakeForClient
	wakeForMember
	wakeForRecord // wake for a changed store record; Follow waits for this
	wakeForAlarm  // wake at the time in slot.alarm
	wakeLater     // no request is waiting; wake when the node has time
	idle          // the open replica is unused, and should close
	admitted      // an expected replica may start to be copied
	unconfirmed   // the store's leader may have removed the replica from the group
	stale         // the disk was reverted to an older state; see Manager.Resync
	dropped       // the store was deleted

	// wakeDemands are cleared when the replica stops sleeping.
	wakeDemands = readForScrub | wakeForMember | wakeForRecord | wakeLater
)

func (d demand) has(oneOf demand) bool { return d&oneOf != 0 }

// step is one piece of work on a replica. A step may have to be repeated; after a crash, the files on disk
// determine where to continue.
type step uint8

const (
	rest         step = iota
	locate            // look on the disk for the replica
	openReadOnly      // open the replica for reads
	wake              // open the replica if it is closed, and find a leader
	sleep             // close the replica; on the leader, close all of the store's replicas
	admit             // let an expected replica start to be copied
	receive           // open an empty replica, if the disk has room
	join              // ask the leader to add this node, and wait for the whole state
	confirm           // make sure that the replica is still a member
	catchUp           // get every write that the store has acknowledged
	leave             // remove the replica, once the leader has removed it from the group
	retry             // reopen the replica after a failure, unless it can leave
	setAside          // close a damaged replica
	repair            // recopy a damaged replica, unless it can leave
	drop              // remove what the node has of a deleted store
	forgetLog         // remove the log of a store that has left; only the scrubber runs it
)

// facts holds everything that the function next needs to know about a replica.
type facts struct {
	phase phase
	wants demand
	here  bool // the store's record puts a replica on this node
	open  bool // the replica has not been closed
	lasts bool // reopening a failed replica would fail again, or a damaged one cannot be recopied at present
}

// next returns what to do for a replica, and in which class of the queue to wait for it.
func next(f facts) (step, class) {
	if f.wants.has(dropped) {
		if f.phase == absent {
			return rest, none
		}
		return drop, records
	}
	switch f.phase {
	case absent:
		if f.here {
			return locate, records
		}
	case closed, readOnly:
		return nextAsleep(f)
	case awake:
		switch {
		case !f.here:
			return leave, moves
		case f.wants.has(unconfirmed):
			return confirm, moves
		case f.wants.has(stale):
			return catchUp, resyncs
		case f.wants.has(idle):
			return sleep, sleeps
		}
	case expected:
		if f.wants.has(admitted) {
			return receive, moves
		}
		return admit, backlog
	case joining:
		if f.here {
			return join, moves
		}
		return leave, moves
	case failed:
		if !f.lasts || !f.here {
			return retry, retries
		}
	case damaged:
		if f.open {
			return setAside, urgent
		} else if f.lasts {
			return repair, retries
		}
		return repair, moves
	}
	return rest, none
}

// nextAsleep is next for a closed or read-only replica. An idle replica closes before it waits for a
// background wake, because that wake may be waiting for a free file descriptor.
func nextAsleep(f facts) (step, class) {
	switch {
	case f.wants.has(wakeForMember):
		return wake, members
	case f.wants.has(wakeForRecord):
		return wake, records
	case !f.open && f.wants.has(readForScrub):
		return openReadOnly, members
	case !f.open && f.wants.has(readForClient):
		return openReadOnly, reads
	case !f.open && f.wants.has(wakeForClient):
		return wake, writes
	case f.wants.has(wakeForClient):
		return wake, writesToOpen
	case f.open && f.wants.has(idle):
		return sleep, closes
	case f.wants.has(wakeLater | stale):
		return wake, backlog
	case f.wants.has(wakeForAlarm):
		return wake, alarms
	}
	return rest, none
}
