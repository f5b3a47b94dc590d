package natsbus

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// service is this node's instance of the micro service quorate (NATS ADR-32), compatible with package micro
// of nats.go. That package measures how long a handler runs and looks for an error when the handler
// returns. Here, requests are answered later from other goroutines, and most writes arrive on a store's
// write subscription. So service counts requests when they are answered.
type service struct {
	*node
	identity  micro.ServiceIdentity
	started   time.Time
	endpoints []*endpoint
	verbs     []*nats.Subscription
}

// endpoint is a class of requests.
type endpoint struct {
	name, subject, group string
	sub                  *nats.Subscription // nil for writes
	tally                *tally
}

// tally counts the requests of an endpoint that this node has answered.
type tally struct {
	mu       sync.Mutex // guards what follows
	requests int
	errors   int
	last     string        // the last error
	took     time.Duration // total time from arrival to reply
}

func (t *tally) add(took time.Duration, failed *api.Error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.requests++
	t.took += took
	if failed != nil {
		t.errors++
		t.last = strconv.Itoa(failed.Code) + ":" + failed.Error()
	}
}

// startService begins to answer the requests that any node can answer, and the micro service's discovery
// requests.
func startService(n *node, cluster string, onRead, onSubmit func(*nats.Msg, *tally)) (*service, error) {
	s := &service{
		node: n, started: time.Now().UTC(),
		identity: micro.ServiceIdentity{
			Name: api.ServiceName, ID: nuid.Next(), Version: api.Version,
			Metadata: map[string]string{
				"node": n.name, "server_id": n.cfg.ServerID, "cluster": cluster, "prefix": n.cfg.Server.Prefix,
			},
		},
	}
	for _, e := range []struct {
		name, subject string
		handle        func(*nats.Msg, *tally)
		tally         *tally
	}{
		{"read", n.subjects.Of("*", api.ClassRead, ">"), onRead, new(tally)},
		{"read-near", n.server.Diverted(api.ClassRead, n.subjects.Of("*", api.ClassRead, ">")), onRead, new(tally)},
		{"write", n.subjects.Of("*", api.ClassWrite, ">"), nil, &n.requests.writes},
		{"submit", n.subjects.Of("*", api.ClassSubmit, ">"), onSubmit, new(tally)},
		{"submit-near", n.server.Diverted(api.ClassSubmit, n.subjects.Of("*", api.ClassSubmit, ">")),
			onSubmit, new(tally)},
	} {
		if e.handle == nil { // package route receives this endpoint's requests
			s.endpoints = append(s.endpoints, &endpoint{e.name, e.subject, server.OwnGroup + n.name, nil, e.tally})
			continue
		}
		sub, err := n.server.Replies.Listen(e.subject, server.NodesGroup, func(m *nats.Msg) { e.handle(m, e.tally) })
		if err != nil {
			return nil, fmt.Errorf("endpoint %s: %w", e.name, err)
		}
		s.endpoints = append(s.endpoints, &endpoint{e.name, e.subject, server.NodesGroup, sub, e.tally})
	}
	for verb, answer := range map[micro.Verb]func() any{
		micro.PingVerb:  func() any { return micro.Ping{ServiceIdentity: s.identity, Type: micro.PingResponseType} },
		micro.InfoVerb:  func() any { return s.info() },
		micro.StatsVerb: func() any { return s.stats() },
	} {
		if err := s.answer(verb, answer); err != nil {
			return nil, fmt.Errorf("%s of the micro service: %w", verb, err)
		}
	}
	// NATS does not prefer nearby members of a queue group, so reads and submissions are diverted to this
	// node. A local read must be answered by the node that the client chose, any other read saves a hop, and
	// a single node has to order a client's submissions.
	return s, errors.Join(n.server.Flush(n.ctx), n.server.Divert(server.AllStores, api.ClassRead),
		n.server.Divert(server.AllStores, api.ClassSubmit))
}

// answer subscribes to a verb's three subjects: for all services, for our service name, and for this instance.
func (s *service) answer(verb micro.Verb, answer func() any) error {
	for _, to := range [][2]string{{}, {s.identity.Name}, {s.identity.Name, s.identity.ID}} {
		subject, err := micro.ControlSubject(verb, to[0], to[1])
		if err != nil {
			return err
		}
		sub, err := s.server.Replies.Subscribe(subject, func(m *nats.Msg) {
			if !s.server.IsInbox(m.Reply) || !s.server.MaySeeServices(m.Header) { // replies may be sent only to inboxes
				return
			}
			raw, err := json.Marshal(answer())
			if err == nil {
				err = m.Respond(raw)
			}
			if err != nil {
				s.log.Warn("a question about the service was not answered", "subject", m.Subject, "error", err)
			}
		})
		if err != nil {
			return err
		}
		s.verbs = append(s.verbs, sub)
	}
	return nil
}

func (s *service) info() micro.Info {
	i := micro.Info{
		ServiceIdentity: s.identity, Type: micro.InfoResponseType,
		Description: "event stores; one instance a node; https://github.com/quorate/quorate",
	}
	for _, e := range s.endpoints {
		i.Endpoints = append(i.Endpoints,
			micro.EndpointInfo{Name: e.name, Subject: e.subject, QueueGroup: e.group, Metadata: map[string]string{}})
	}
	return i
}

func (s *service) stats() micro.Stats {
	data, err := json.Marshal(map[string]any{
		"node": s.name, "leads": s.leading(), "refused_reply_subjects": s.server.RefusedReplies(),
	})
	if err != nil {
		s.log.Warn("statistics of the service", "error", err)
	}
	all := micro.Stats{ServiceIdentity: s.identity, Type: micro.StatsResponseType, Started: s.started}
	for _, e := range s.endpoints {
		all.Endpoints = append(all.Endpoints, e.stats(data))
	}
	return all
}

func (e *endpoint) stats(data json.RawMessage) *micro.EndpointStats {
	e.tally.mu.Lock()
	defer e.tally.mu.Unlock()
	t := e.tally
	stats := &micro.EndpointStats{
		Name: e.name, Subject: e.subject, QueueGroup: e.group,
		NumRequests: t.requests, NumErrors: t.errors, LastError: t.last, ProcessingTime: t.took, Data: data,
	}
	if dropped, err := e.sub.Dropped(); err == nil && dropped > 0 { // the subscription's pending limit was exceeded
		stats.NumErrors += dropped
		stats.LastError = nats.ErrSlowConsumer.Error()
	}
	if t.requests > 0 {
		stats.AverageProcessingTime = t.took / time.Duration(t.requests)
	}
	return stats
}

// stop ends all subscriptions. Requests that have already arrived are still handled.
func (s *service) stop() error {
	s.server.Undivert(server.AllStores, api.ClassRead) // done first, so that later requests go to other nodes
	s.server.Undivert(server.AllStores, api.ClassSubmit)
	var errs []error
	for _, e := range s.endpoints {
		if e.sub != nil {
			errs = append(errs, e.sub.Drain())
		}
	}
	for _, sub := range s.verbs {
		errs = append(errs, sub.Drain())
	}
	return errors.Join(errs...)
}

// leading names the stores this node serves as leader.
func (s *service) leading() []string {
	led := []string{}
	if be := s.backend.Load(); be != nil {
		for _, store := range be.Stores.List() {
			if store.Leadership().Role == raftnode.Serving {
				led = append(led, store.Name())
			}
		}
	}
	return led
}
