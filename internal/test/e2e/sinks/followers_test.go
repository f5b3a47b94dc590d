package sinks

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// modes is a set of the circumstances in which a scenario happens.
type modes int

const (
	whileRunning modes = 1 << iota
	whileAway          // the followers are stopped before the scenario, and started after it
	withTwo            // each follower has two processes, and one is slow with an event of the store

	whilePresent = whileRunning | withTwo
)

// scenario is a row of the table. Unless an exception says otherwise, each follower must keep running, have
// every event that exists and no other, and come to be done in the proof of each erasure.
type scenario struct {
	name       string
	ownCluster bool          // it stops nodes
	nodes      api.NodeNames // of the store
	before     func(*trial)  // happens while the followers run, in each mode
	do         func(*trial)
	then       func(*trial) // ends the trouble
	exceptions []exception
}

// exception is where some kinds of follower depart from the ledger by design.
type exception struct {
	kinds  kinds
	modes  modes // 0 for all
	allows leeway
	says   string          // a process must print this
	exits  bool            // and then exit
	warned bool            // quorate restore must name the follower
	passes bool            // the exception ends with the trouble
	remedy func(*follower) // the exception ends with this, and a restart
}

func (s *scenario) exceptionsIn(mode modes) (list []exception) {
	for _, x := range s.exceptions {
		if x.modes == 0 || x.modes&mode != 0 {
			list = append(list, x)
		}
	}
	return list
}

const heldUp = lacksRecent | keepsErased | unproven

// The exceptions that several scenarios have.
var (
	// Only views take events back that were lost, but not erased.
	lostEventsStay = exception{kinds: subscribers | feeds, allows: keepsLost}
	// A command for one store takes a store that does not exist at its start for a mistake.
	needsItsStore = exception{
		kinds: feedOfOne | webhookOfOne, modes: whileAway, says: "store_not_found", exits: true,
	}
	// The sequences of the stream are the positions of the earlier store.
	feedNeedsANewStream = exception{
		kinds: feedOfOne, allows: lacksAny | keepsLost | unproven, says: "give another --stream", exits: true,
		remedy: deleteStream,
	}
	webhookNeedsARestart = exception{
		kinds: webhookOfOne, modes: whilePresent, allows: lacksAny, says: "start the feed again", exits: true,
		remedy: startAgain,
	}
	// $dropped would make a subscriber forget the later store too. The proof does not clear it.
	notToldOfEarlierStore = exception{kinds: subscribers, allows: keepsErased | unproven}
	// The restored store has all that the stream has, so the feed purges nothing, and acknowledges nothing.
	feedContinues = exception{kinds: feedOfOne, allows: unproven}
)

var followerScenarios = []scenario{
	{
		name: "unsure", ownCluster: true, nodes: "n3",
		do:         func(r *trial) { r.write(r.a, "bob"); r.eraseAnn(); r.loseNode() },
		then:       (*trial).regainNode,
		exceptions: []exception{{kinds: everyKind, allows: heldUp, passes: true}},
	},
	{
		name: "restored, earlier store erased, unsure", ownCluster: true, nodes: "n3",
		do:   func(r *trial) { r.backUp(); r.replace(); r.eraseDeleted(); r.loseNode() },
		then: (*trial).regainNode,
		exceptions: []exception{
			notToldOfEarlierStore, feedContinues,
			{kinds: subscribers, allows: heldUp, passes: true},
			// The others may have dropped the earlier store, and cannot read the later one yet.
			{kinds: everyKind &^ subscribers, allows: lacksAny | unproven, passes: true},
		},
	},
	{
		name: "recovered to the same position", ownCluster: true,
		before: (*trial).leaveNodeBehind, do: (*trial).recoverFromIt,
		exceptions: []exception{lostEventsStay, feedNeedsANewStream},
	},
	{
		name: "destination restored from yesterday",
		before: func(r *trial) {
			r.create(r.name+"-c", api.StoreOptions{})
			r.write(r.name+"-c", "ann")
			r.settle("the followers have a third store", nil)
			r.backUpDestinations()
			r.write(r.a, "bob")
			r.eraseAnn()
			r.eraseWhole(r.name + "-c")
		},
		do: func(r *trial) { r.yesterday(); r.write(r.a, "cy") },
		exceptions: []exception{
			// The cluster cannot know it before the follower notices.
			{kinds: everyKind, allows: clearedEarly, passes: true},
			// Nothing shows it to the cluster or the subscriber, so this exception is silent.
			{kinds: subscribers, allows: lacksAny | keepsErased | inEveryStore, remedy: startOver},
		},
	},
	{
		name: "stream erased",
		do:   func(r *trial) { r.write(r.a, "ann", "bob"); r.eraseAnn() },
	},
	{
		name:       "store erased",
		do:         func(r *trial) { r.eraseWhole(r.a) },
		exceptions: []exception{needsItsStore},
	},
	{
		name: "deleted", do: (*trial).drop,
		exceptions: []exception{lostEventsStay, needsItsStore},
	},
	{
		name:       "deleted, then erased",
		do:         func(r *trial) { r.drop(); r.eraseDeleted() },
		exceptions: []exception{needsItsStore},
	},
	{
		name:       "recreated",
		do:         func(r *trial) { r.drop(); r.recreate() },
		exceptions: []exception{lostEventsStay, feedNeedsANewStream, webhookNeedsARestart},
	},
	{
		name:       "erased, then recreated",
		do:         func(r *trial) { r.eraseWhole(r.a); r.recreate() },
		exceptions: []exception{feedNeedsANewStream, webhookNeedsARestart},
	},
	{
		name: "restored",
		do:   func(r *trial) { r.backUp(); r.replace() },
	},
	{
		name: "restored from an older backup", before: (*trial).backUpEarly, do: (*trial).replace,
		exceptions: []exception{lostEventsStay, feedNeedsANewStream},
	},
	{
		name: "stream erased, then restored from before",
		do:   func(r *trial) { r.backUp(); r.eraseAnn(); r.replace() },
	},
	{
		name:       "restored, earlier store erased",
		do:         func(r *trial) { r.backUp(); r.replace(); r.eraseDeleted() },
		exceptions: []exception{notToldOfEarlierStore, feedContinues},
	},
	{
		name: "restored from an older backup, earlier store erased", before: (*trial).backUpEarly,
		do: func(r *trial) { r.replace(); r.eraseDeleted() },
		exceptions: []exception{
			notToldOfEarlierStore, feedNeedsANewStream,
			{kinds: feedOfOne, modes: whilePresent, allows: keepsErased, passes: true}, // it may have exited by then
		},
	},
	{
		name: "erased, then restored", before: (*trial).backUpEarly,
		do: func(r *trial) { r.eraseWhole(r.a); r.restoreAs(r.a); r.write(r.a, "cy", "cy", "cy", "cy") },
		exceptions: []exception{
			feedNeedsANewStream,
			// The backup brings the subscription of one store back, at its old position.
			{kinds: subscribers & ofOneStore, allows: lacksAny, warned: true, remedy: subscribeAgain},
			{kinds: subscribers & ofOneStore, allows: keepsErased | unproven},
			// A running subscriber may find its restored subscription before the restore has deleted it.
			{kinds: subscribers, modes: whilePresent, allows: keepsErased | unproven},
		},
	},
	{
		name: "restored under another name",
		do:   func(r *trial) { r.backUp(); r.restoreAs(r.name + "-c") },
	},
	{
		name: "full",
		do: func(r *trial) {
			r.create(r.name+"-c", api.StoreOptions{}) // while they are away, it fills before they subscribe
			r.fill(r.name + "-c")
			r.fill(r.a)
			r.eraseAnn()
		},
	},
	{
		name: "role lost",
		do:   func(r *trial) { r.grant(r.b); r.write(r.a, "bob"); r.eraseAnn() },
		then: func(r *trial) { r.grant(r.name + "-*") },
		exceptions: []exception{
			{kinds: everyKind, allows: heldUp, passes: true},
			{kinds: everyKind &^ feedOfAll, says: "forbidden", passes: true},
			// A feed that starts without the role does not know of the store. Only the proof shows that it owes.
			{kinds: feedOfAll, modes: whilePresent, says: "forbidden", passes: true},
			{kinds: sqlOfOne | feedOfOne | webhookOfOne, says: "forbidden", exits: true, remedy: startAgain},
		},
	},
}

// trialsAtOnce is how many trials run side by side.
const trialsAtOnce = 4

// TestFollowers runs each scenario in each mode, against every kind of follower at once.
func TestFollowers(t *testing.T) {
	pg := testcluster.StartPostgres(t)
	shared := startFollowedCluster(t)
	slots := make(chan struct{}, trialsAtOnce)
	var trials sync.WaitGroup
	for i, s := range followerScenarios {
		for k, mode := range []string{"running", "away", "two"} {
			slots <- struct{}{}
			trials.Go(func() {
				defer func() { <-slots }()
				t.Run(strings.ReplaceAll(s.name, ",", "")+"/"+mode, func(t *testing.T) {
					g := shared
					if s.ownCluster {
						g = startFollowedCluster(t)
					}
					newTrial(t, g, pg, fmt.Sprintf("t%d%s", i, mode), 1<<k).run(&s)
				})
			})
		}
	}
	trials.Wait()
}

func startFollowedCluster(t *testing.T) *e2e.Guarded {
	boss := e2e.NewIdentity(t)
	c := testcluster.New(t, 3, "--admin", boss.Key)
	c.Login = boss.Login()
	c.ServeAPI()
	c.StartAll()
	return &e2e.Guarded{Cluster: c, Boss: boss, Admin: c.Client()}
}
