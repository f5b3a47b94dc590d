package console

import (
	"fmt"
	"strings"

	"github.com/quorate/quorate/api"
)

// action is a change that the URL names. GET asks for confirmation, and POST to the same URL carries it out.
// No action writes or changes an event.
type action struct {
	Question, Effect, Button string
	Final                    bool // it cannot be undone
	Command                  *command
	Back                     string   // the page to return to
	Steps                    []string // the cluster's plan for the action

	plan func() ([]string, error) // may be nil
	run  func() (note string, err error)
}

func (v *visit) action() (*action, error) {
	switch do := v.Param("do"); do {
	case "replay", "drop":
		return v.parkedAction(do)
	case "transfer":
		return v.transferAction()
	case "drain", "undrain":
		return v.drainAction(do)
	case "balance":
		return v.balanceAction(), nil
	}
	return nil, api.ErrBadRequest.With("the address names no action; " +
		"there are replay, drop, transfer, balance, drain and undrain")
}

func actionPage(v *visit) (any, error) {
	a, err := v.action()
	if err != nil {
		return nil, err
	}
	v.Title = a.Question
	if a.plan != nil {
		a.Steps, err = a.plan()
	}
	if steps, more := first(a.Steps, pageSize); more > 0 {
		a.Steps = append(steps, "and "+number(more)+" more")
	}
	return a, err
}

func act(v *visit) (any, error) {
	a, err := v.action()
	if err != nil {
		return nil, err
	}
	note, err := a.run()
	if err != nil {
		return nil, err
	}
	page, query, _ := strings.Cut(a.Back, "?")
	v.redirect(page + "?" + strings.TrimPrefix(query+"&note="+v.console.notes.Add(v.User(), note, v.Now), "&"))
	return nil, errAnswered
}

func (v *visit) parkedAction(do string) (*action, error) {
	if err := v.openLed(); err != nil {
		return nil, err
	}
	name, which := v.Param("name"), "all parked events"
	if err := api.CheckSubscriptionName(name); err != nil {
		return nil, err
	}
	var positions []uint64
	if position, err := v.number("position"); err != nil {
		return nil, err
	} else if position != nil {
		positions, which = []uint64{*position}, "event "+number(*position)
	}
	a := &action{
		Question: "Deliver " + which + " to " + name + " again?", Button: "Deliver again",
		Effect:  "The count of attempts starts over. What fails as often as before is parked again.",
		Command: v.Command("subscription "+do, v.Store, name, v.Param("position")),
		Back:    v.To("subscription", "name", name),
	}
	sub, done := v.store.Subscription(name), "%s will be delivered again."
	send := func() (*api.SubscriptionAckResponse, error) { return sub.Replay(v.ctx, positions...) }
	if do == "drop" {
		a.Question, a.Button, a.Final = "Drop "+which+" from "+name+"?", "Drop", true
		a.Effect = "This subscription never delivers dropped events. Events stay in the store."
		send = func() (*api.SubscriptionAckResponse, error) {
			return sub.Drop(v.ctx, api.SubscriptionDropRequest{Positions: positions, All: positions == nil})
		}
		done = "Dropped %s."
		if positions == nil {
			a.Command.On("all")
		}
	} else if positions == nil {
		a.Effect += " Up to " + count(api.MaxFetch, "event") + " go at a time."
	}
	a.run = func() (string, error) {
		res, err := send()
		switch {
		case err != nil:
			return "", err
		case res.Done == 0 && do == "replay":
			return "Nothing has changed: it is not parked any more, or " + count(api.MaxFetch, "event") +
				" wait to be delivered again already.", nil
		}
		return fmt.Sprintf(done, count(res.Done, "event")), nil
	}
	return a, nil
}

func (v *visit) transferAction() (*action, error) {
	store, to := v.Param("store"), v.Param("node")
	if err := api.CheckStoreName(store); err != nil && store != api.ConfigStore {
		return nil, err
	}
	if err := api.CheckNodeName(to); err != nil {
		return nil, err
	}
	a := &action{
		Question: "Have " + to + " lead " + store + "?",
		Button:   "Move the leadership", Effect: "Writes to the store wait for a moment. None is lost.",
		Command: v.Command("cluster transfer", store).With("to", to), Back: v.Home(store),
	}
	if store == api.ConfigStore {
		a.Back = "nodes"
	}
	a.run = func() (string, error) {
		_, err := v.client.Transfer(v.ctx, store, to)
		return to + " leads " + store + ".", err
	}
	return a, nil
}

func (v *visit) drainAction(do string) (*action, error) {
	node := v.Param("node")
	if err := api.CheckNodeName(node); err != nil {
		return nil, err
	}
	a := &action{
		Question: sentence(do) + " " + node + "?",
		Button:   sentence(do),
		Command:  v.Command("cluster "+do, node),
		Back:     "nodes",
	}
	a.plan = func() ([]string, error) {
		res, err := v.client.ChangeMember(v.ctx, do, node, api.MemberRequest{Plan: true})
		if err != nil {
			return nil, err
		}
		return res.Steps, nil
	}
	a.run = func() (string, error) {
		_, err := v.client.ChangeMember(v.ctx, do, node, api.MemberRequest{})
		if do == "drain" {
			return node + " is drained. Its leaderships go to other nodes.", err
		}
		return node + " may lead again.", err
	}
	return a, nil
}

func (v *visit) balanceAction() *action {
	a := &action{
		Question: "Spread leaderships and replicas over the nodes now?",
		Button:   "Balance",
		Command:  v.Command("cluster balance"),
		Back:     "nodes",
	}
	a.plan = func() (steps []string, err error) {
		res, err := v.client.Balance(v.ctx, api.BalanceRequest{Plan: true})
		if err != nil {
			return nil, err
		}
		for _, m := range res.Moves {
			steps = append(steps, m.Store+" from "+m.From+" to "+m.To)
		}
		for _, m := range res.ReplicaMoves {
			steps = append(steps,
				"replicas of "+m.Store+" from "+strings.Join(m.From, ", ")+" to "+strings.Join(m.To, ", "))
		}
		a.Effect = moving(len(res.Moves), res.Replicas) + " would move."
		return steps, nil
	}
	a.run = func() (string, error) {
		res, err := v.client.Balance(v.ctx, api.BalanceRequest{})
		switch {
		case err != nil:
			return "", err
		case res.ReplicaReason != "":
			return count(res.Replicas, "replica") + " to move; " + res.ReplicaReason, nil
		case res.Reason != "" && res.Replicas == 0:
			return "Nothing moves now: " + res.Reason, nil
		}
		return moving(len(res.Moves), res.Replicas) + " will move.", nil
	}
	return a
}

func moving(leaderships, replicas int) string {
	if replicas == 0 {
		return count(leaderships, "leadership")
	}
	return count(leaderships, "leadership") + " and " + count(replicas, "replica")
}
