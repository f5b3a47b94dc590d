package natsbus

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/server/overview"
)

// writeCluster handles es.cluster.write.…: quorate cluster add, remove, drain, transfer and so on. All verbs
// but transfer and verify are routed to the leader of the store config.
func (ws *writes) writeCluster(r *request) {
	if r.verb.unrouted != nil {
		r.spawn(func() { r.verb.unrouted(ws, r) })
	} else if to := ws.routes.Get(api.ConfigStore); to != nil {
		ws.write(r, to)
	} else {
		r.fail(api.ErrNotReady.With("node %s has not opened the configuration yet; retry shortly", ws.name))
	}
}

// memberWrite decodes a change of the cluster.
func (co *configurator) memberWrite(r *request) (*write, *api.Error) {
	m := &memberWrite{configurator: co, verb: r.subject.Verb, name: r.subject.Name, raw: r.msg.Data}
	w := co.slowWrite(m.raw, m.carryOut)
	err := m.decode(r)
	switch m.verb {
	case "set":
		return w.of(m.set), err
	case "balance":
		return w.of(m.spread), err
	}
	return w.of(m.member), err
}

// memberWrite changes which nodes are in the cluster, and the settings for all stores. The node that leads
// the store config carries it out.
type memberWrite struct {
	*configurator
	verb   string
	name   string
	raw    []byte
	member api.MemberRequest
	set    api.ClusterSetRequest
	spread api.BalanceRequest
}

// rosterChanges maps each verb to the name that events use for the change.
var rosterChanges = map[string]string{
	"add": "added", "replace": "replaced", "remove": "leaving", "drain": "drained",
	"undrain": "undrained", "set": "set", "balance": "balance",
}

func (w *memberWrite) decode(r *request) *api.Error {
	switch {
	case w.verb == "set" || w.verb == "balance":
		if err := r.checkNoName(); err != nil {
			return err
		}
		if w.verb == "balance" {
			return api.Unmarshal(w.raw, &w.spread)
		}
		if err := api.Unmarshal(w.raw, &w.set); err != nil {
			return err
		}
		return checkSettings(&w.set)
	case w.name == "":
		return api.ErrBadName.With("the node's name is missing; put it after the verb: %s.<node>", r.asked)
	}
	if err := api.Unmarshal(w.raw, &w.member); err != nil {
		return err
	}
	if w.member.Lost && w.verb != "remove" {
		return api.ErrBadRequest.With("lost applies only to remove; leave it out")
	}
	if w.member.AcceptLoss && w.verb != "replace" && !w.member.Lost {
		return api.ErrBadRequest.With("accept_loss applies to replace, and to remove with lost; leave it out")
	}
	if w.member.Reader != nil && w.verb != "add" {
		return api.ErrBadRequest.With("reader applies only to add; leave it out")
	}
	return api.CheckNodeName(w.name)
}

func (w *memberWrite) carryOut(ctx context.Context) (any, *api.Error) {
	be := w.backend.Load()
	if err := be.Config.Placer.Settle(ctx); err != nil { // so that a plan takes the nodes' zones into account
		return nil, err
	}
	if w.verb == "balance" {
		res, err := be.Overview.Balance(w.spread.Plan)
		if err == nil && !res.Planned && res.Replicas > 0 {
			err = be.Config.Placer.Begin(ctx)
		}
		if err != nil {
			return nil, err
		}
		if spread := be.Config.Roster(); len(be.Config.Placer.Risks()) > 0 {
			spread.Spreads = true
			_, res.ZoneRisks = be.Config.Placer.Outlook(spread)
		}
		return res, nil
	}
	if err := w.checkAbsent(ctx); err != nil {
		return nil, err
	}
	plan := w.member.Plan || w.set.Plan
	var effect effect
	var before configsvc.Roster
	decide := func(r *configsvc.Roster) (err *api.Error) {
		before = r.Clone()
		if w.verb == "set" {
			applySettings(r, &w.set)
			r.Raise()
			if w.set.Replicas > len(r.Voters()) {
				err = api.ErrBadRequest.With("%d replicas need as many nodes, and the cluster has %d",
					w.set.Replicas, len(r.Voters()))
			}
		} else {
			err = be.Directory.Decide(r, w.verb, w.name, w.member)
			if old, now := before.Find(w.name), r.Find(w.name); err == nil && old != nil && now != nil &&
				(now.Leaving && !old.Leaving || now.Reader && !old.Reader) {
				err = be.Config.CanLeave(*r, w.name)
			}
		}
		if err == nil {
			effect = w.effectOf(ctx, &before, r)
		}
		if err == nil && len(effect.loss.Stores) > 0 && !plan && !w.member.AcceptLoss {
			err = api.ErrBadRequest.With("%s", effect.loss.refusal())
		}
		return err
	}
	after := configsvc.Roster{}
	var err *api.Error
	if plan {
		if err = be.Config.Catchup(ctx, api.ReadOptions{}); err == nil {
			after = be.Config.Roster().Clone()
			err = decide(&after)
		}
	} else {
		change := rosterChanges[w.verb]
		if w.member.Lost {
			change = "removed"
		}
		after, err = be.Config.ChangeRoster(ctx, change, w.name, decide)
	}
	if err != nil {
		return nil, err
	}
	res := &api.MemberResponse{
		Type: api.TypeMember, Node: w.name,
		Planned: plan, Replicas: effect.copies, Steps: w.steps(&before, &after, effect), Ends: len(effect.loss.Stores),
		Ended: effect.loss.Stores[:len(effect.loss.Copies)], Copies: effect.loss.Copies,
	}
	if w.verb != "drain" && (w.verb != "set" || w.set.Replicas > 0 || w.set.Balance == api.BalanceOn) {
		w.outlook(res, after)
	}
	return res, nil
}

// outlook adds to res which replicas will move later, and on which zones the cluster will depend after that.
func (w *memberWrite) outlook(res *api.MemberResponse, after configsvc.Roster) {
	var moves []api.ReplicaMove
	moves, res.ZoneRisks = w.backend.Load().Config.Placer.Outlook(after)
	here, when := 0, fmt.Sprintf("once every node has been up for %v; quorate cluster balance does not wait",
		after.Settings.BalanceAfter())
	for _, m := range moves {
		res.Spreads += len(m.To)
		if slices.Contains(m.To, w.name) {
			here++
		}
	}
	if after.Settings.Balance == api.BalanceOff {
		when = "after quorate cluster set --balance on"
	}
	switch replicas := english.GroupedCount(res.Spreads, "replica"); {
	case here > 0 && here == res.Spreads:
		res.Steps = append(res.Steps, fmt.Sprintf("%s will move to node %s %s", replicas, w.name, when))
	case here > 0:
		res.Steps = append(res.Steps, fmt.Sprintf("%s will move, %d of them to node %s, %s",
			replicas, here, w.name, when))
	case res.Spreads > 0 && res.Replicas > 0:
		res.Steps = append(res.Steps, fmt.Sprintf("to even out the nodes, %s will also move %s", replicas, when))
	case res.Spreads > 0:
		res.Steps = append(res.Steps, fmt.Sprintf("%s will move %s", replicas, when))
	}
	for _, risk := range res.ZoneRisks {
		res.Steps = append(res.Steps, "after that, "+risk.Text())
	}
}

// effect is what a change of the roster does to the stores. The lists are in name order.
type effect struct {
	copies  int // number of replicas to copy
	loss    lossReport
	stops   []string // stores that have no majority while the drained node is down
	fragile []string // like stops, but only while other replicas are down or damaged
	stuck   []string // stores that already have no majority, so their replicas cannot move
}

func (w *memberWrite) effectOf(ctx context.Context, before, after *configsvc.Roster) (e effect) {
	be, disk := w.backend.Load(), ""
	if old := before.Find(w.name); old != nil {
		disk = old.ServerID
	}
	leaves := slices.Contains(after.Gone, disk)
	if leaves || w.verb == "drain" {
		// Lets the other nodes catch up, so that they report their replicas correctly.
		w.carriedOut(ctx, w.others(), be.Config.Version())
	} else if w.verb != "remove" && be.Config.Copies(*after, nil) == 0 {
		return e
	}
	if leaves {
		e.loss = lossReport{be.Overview.Loss(ctx, disk), w.name}
	}
	impact := be.Overview.Impact(ctx, disk)
	if w.verb == "drain" {
		e.stops, e.fragile = impact.Needed, impact.Fragile
	}
	e.stuck = slices.DeleteFunc(impact.Stranded, func(store string) bool {
		_, ends := slices.BinarySearch(e.loss.Stores, store)
		return ends
	})
	e.copies = be.Config.Copies(*after, slices.Sorted(slices.Values(slices.Concat(e.loss.Stores, e.stuck))))
	return e
}

// checkAbsent returns a retryable error if the request gives up the disk of a node that counts as up but does
// not answer. Such a node has just died, or is about to answer again.
func (w *memberWrite) checkAbsent(ctx context.Context) *api.Error {
	roster := w.backend.Load().Config.Roster()
	member := roster.Find(w.name)
	if member == nil || w.verb != "replace" && !w.member.Lost || !slices.Contains(w.others(), member.ServerID) {
		return nil
	}
	if len(w.awaitNodes(ctx, []string{member.ServerID}, askConverged, convergedQuestion{})) > 0 {
		return nil
	}
	return api.ErrNotReady.With("the disk %s of node %s does not answer, but does not count as down yet; retry shortly",
		member.ServerID, w.name)
}

// steps describes the effects of the change for the operator.
func (w *memberWrite) steps(before, after *configsvc.Roster, e effect) (steps []string) {
	say := func(format string, args ...any) { steps = append(steps, fmt.Sprintf(format, args...)) }
	old, now := before.Find(w.name), after.Find(w.name)
	switch {
	case w.verb == "set":
		if w.set.Replicas > 0 {
			say("stores that set no number of their own get %d replicas", w.set.Replicas)
		}
		switch {
		case w.set.Balance == "" && w.set.BalanceAfterMS == 0:
		case after.Settings.Balance == api.BalanceOff:
			say("balancing is off: leaderships and replicas stay where they are")
		default:
			say("balancing is on: a node gets leaderships and replicas when it has been up for %v",
				after.Settings.BalanceAfter())
		}
		for _, kind := range slices.Sorted(maps.Keys(w.set.Thresholds)) {
			say("the threshold of the alert %s is %s", kind, decimal(w.set.Thresholds[kind]))
		}
	case w.verb == "replace" && old.ServerID == now.ServerID:
		say("node %s has its new disk (%s) already; if that one is lost too, first start the node with an empty --data",
			w.name, now.ServerID)
	case w.verb == "remove" && old == nil:
		say("node %s has left the cluster already", w.name)
	case w.verb == "remove" && old.Leaving && !w.member.Lost:
		say("node %s leaves the cluster already, as soon as other nodes have its replicas; "+
			"to keep it: quorate cluster add %s", w.name, w.name)
	case w.verb == "add" && now.Reader && (old == nil || !old.Reader):
		say("node %s (%s) becomes a reader, which never votes", w.name, now.ServerID)
		say("to give it a store: quorate store update STORE --readers %s", w.name)
	case w.verb == "add" && old != nil && old.Reader && !now.Reader:
		say("node %s gets a vote, and replicas as any other node", w.name)
	case w.verb == "add" && old != nil && old.Leaving:
		say("node %s stays in the cluster; replicas that were assigned to other nodes still move there", w.name)
	case w.verb == "add" && old != nil:
		say("%s is a node of the cluster already", w.name)
	case w.verb == "add" && now.Zone != "":
		say("node %s (%s) becomes a member in zone %s; the cluster then has %d nodes",
			w.name, now.ServerID, now.Zone, len(after.Nodes))
	case w.verb == "add":
		say("node %s (%s) becomes a member; the cluster then has %d nodes", w.name, now.ServerID, len(after.Nodes))
	case w.verb == "replace":
		say("the disk %s of node %s is refused from now on, and %s takes its place", old.ServerID, w.name, now.ServerID)
	case w.verb == "drain":
		say("node %s hands over what it leads, and gets no new replicas; it keeps those that it has", w.name)
	case w.verb == "undrain":
		say("node %s may lead stores and get replicas again", w.name)
	case w.member.Lost:
		say("node %s and its disk leave the cluster forever", w.name)
	case old.Reader:
		say("the reader %s gives its replicas up, and leaves the cluster", w.name)
	default:
		say("node %s leaves the cluster as soon as other nodes have its replicas", w.name)
	}
	switch {
	case e.copies == 1:
		say("one replica of a store is copied between nodes, while writes continue")
	case e.copies > 1:
		say("%d replicas of stores are copied between nodes, while writes continue", e.copies)
	}
	steps = append(steps, e.loss.steps(w.member.AcceptLoss)...)
	if len(e.stops) > 0 {
		say("while node %s is down, %s will have no majority and take no writes: %s; "+
			"for more replicas: quorate store update STORE --replicas 3",
			w.name, english.GroupedCount(len(e.stops), "store"), overview.Some(e.stops))
	}
	if len(e.fragile) > 0 {
		say("do not stop node %s yet: other replicas are down or damaged, so %s would have no majority: %s",
			w.name, english.GroupedCount(len(e.fragile), "store"), overview.Some(e.fragile))
	}
	if len(e.stuck) > 0 {
		say("no replica is copied or moved for %s without a majority: %s",
			english.GroupedCount(len(e.stuck), "store"), overview.Some(e.stuck))
	}
	return steps
}

// checkSettings refuses empty or invalid settings.
func checkSettings(q *api.ClusterSetRequest) *api.Error {
	switch {
	case q.Replicas == 0 && q.Balance == "" && q.BalanceAfterMS == 0 && len(q.Thresholds) == 0:
		return api.ErrBadRequest.With("there is nothing to set; "+
			"give replicas (1 to %d), balance, balance_after_ms (above 0) or thresholds", api.MaxReplicas)
	case q.Replicas < 0 || q.Replicas > api.MaxReplicas:
		return api.ErrBadRequest.With("replicas is %d; stores can have 1 to %d", q.Replicas, api.MaxReplicas)
	case q.Balance != "" && q.Balance != api.BalanceOn && q.Balance != api.BalanceOff:
		return api.ErrBadRequest.With("balance is %q; it can be %s or %s", q.Balance, api.BalanceOn, api.BalanceOff)
	case q.BalanceAfterMS < 0 || q.BalanceAfterMS > 86_400_000:
		return api.ErrBadRequest.With("balance_after_ms is %d; it can be 1 to a day", q.BalanceAfterMS)
	}
	for kind, value := range q.Thresholds {
		if _, known := overview.Thresholds[kind]; !known {
			return api.ErrBadRequest.With("thresholds: there is no alert %q; there are %s",
				kind, strings.Join(slices.Sorted(maps.Keys(overview.Thresholds)), ", "))
		}
		if !(value > 0) {
			return api.ErrBadRequest.With("thresholds: %s is %s; give a number above 0", kind, decimal(value))
		}
	}
	return nil
}

// applySettings puts the settings that are given into the roster.
func applySettings(r *configsvc.Roster, q *api.ClusterSetRequest) {
	if q.Replicas > 0 {
		r.Replicas = q.Replicas
	}
	if q.Balance != "" {
		r.Settings.Balance = q.Balance
	}
	if q.BalanceAfterMS > 0 {
		r.Settings.BalanceAfterMS = q.BalanceAfterMS
	}
	for kind, value := range q.Thresholds {
		if r.Settings.Thresholds == nil {
			r.Settings.Thresholds = make(map[string]float64)
		}
		r.Settings.Thresholds[kind] = value
	}
}

// decimal formats a threshold without an exponent.
func decimal(value float64) string { return strconv.FormatFloat(value, 'f', -1, 64) }
