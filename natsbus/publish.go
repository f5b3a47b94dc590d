package natsbus

import (
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/stores"
)

// Publisher publishes to the clients of the cluster and of hubs.
type Publisher struct{ *node }

// AwaitTurn returns when live events published in the term can no longer overtake those of the previous
// leader.
func (p *Publisher) AwaitTurn(s *stores.Store, term uint64) { p.routes.AwaitHandOver(s.Name(), term) }

// Listens reports whether the stream's live events have a subscriber. Most of the time they have
// none.
func (p *Publisher) Listens(s *stores.Store, stream string) bool {
	return s.Name() == api.ConfigStore || p.wanted(p.subjects.Event(s.Name(), stream)) ||
		p.wanted(p.subjects.CloudEvent(s.Name(), stream))
}

func (p *Publisher) wanted(subject string) bool {
	return p.server.Clients.Interest(subject) > 0 || p.hub.Wants(subject)
}

// Committed publishes events that were committed while this node leads their store. They are published as
// live events, at most once and in position order.
func (p *Publisher) Committed(s *stores.Store, events []api.Event) {
	for i := range events {
		e := &events[i]
		if s.Name() == api.ConfigStore {
			if e.Stream == api.ClusterStore {
				p.publishMember(*e)
				continue
			}
			if !configsvc.AboutAStore(e.Stream) { // users and followers are shown only on request
				continue
			}
			if change, err := configsvc.Describe(*e); err == nil {
				p.Publish(p.subjects.Of(api.ConfigStore, api.ClassEvent, e.Stream), change)
			}
			continue
		}
		if subject := p.subjects.Event(s.Name(), e.Stream); p.wanted(subject) {
			p.publishLive(s, e, &nats.Msg{
				Subject: subject, Data: e.Body(), Header: form.EventHeaders(p.subjects, s.Name(), e),
			})
		}
		if subject := p.subjects.CloudEvent(s.Name(), e.Stream); p.wanted(subject) {
			body, err := e.CloudEvent(p.subjects.Source(s.Name()))
			if err != nil {
				p.log.Warn("a live event is no CloudEvent", "store", s.Name(), "position", e.Position, "error", err)
				continue
			}
			p.publishLive(s, e, &nats.Msg{
				Subject: subject, Data: body, Header: nats.Header{"content-type": {form.StructuredMode}},
			})
		}
	}
}

func (p *Publisher) publishLive(s *stores.Store, e *api.Event, m *nats.Msg) {
	p.hub.Publish(m)
	if err := p.server.Clients.PublishMsg(m); err != nil {
		p.log.Warn("a live event was not published",
			"store", s.Name(), "subject", m.Subject, "position", e.Position, "error", err)
	}
}

// Publish sends v as JSON to all subscribed clients.
func (p *Publisher) Publish(subject string, v any) {
	raw, err := api.Marshal(v)
	if err == nil {
		err = p.server.Clients.Publish(subject, raw)
		p.hub.Publish(&nats.Msg{Subject: subject, Data: raw})
	}
	if err != nil {
		p.log.Warn("publish", "subject", subject, "error", err)
	}
}

// publishMember publishes a change of the cluster's nodes.
func (p *Publisher) publishMember(e api.Event) {
	change, node, err := configsvc.DescribeRoster(e)
	if err != nil || node == "" {
		return
	}
	p.Publish(p.subjects.MemberEvent(node),
		&api.MemberEvent{Type: api.TypeMemberEvent, ID: e.ID, Time: e.Time, Kind: change, Node: node, By: p.name})
}
