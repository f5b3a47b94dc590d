package peer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// ErrGone ends a question to a node that was lost before it answered. The node may have acted on the
// question. A question that has reached no node ends with nats.ErrNoResponders.
var ErrGone = errors.New("the node is gone")

const (
	// HeaderSubject has the subject of a client's request that is forwarded.
	HeaderSubject = "Quorate-Subject"
	headerFailure = "Quorate-Failure" // says why a node could not answer
	headerGone    = "Quorate-Gone"    // marks the message that a node sends to itself when the asked node is lost
	subjectHello  = "hello"
)

// subjectOf returns where the node, named by its server id, answers a kind of question.
func subjectOf(node, what string) string { return "node." + node + "." + what }

// Peers asks and answers the other nodes.
type Peers struct {
	ctx   context.Context
	self  string
	conn  *server.Conn
	work  *watch.Tasks
	inbox string // prefix of reply subjects, with a dot at the end

	mu      sync.Mutex // guards what follows
	last    uint64
	calls   map[string]*call  // pending calls, by reply subject
	batches map[string]*batch // by subject

	batched sync.Map // by kind: the func([]byte) string that answers a question of a batch
}

type call struct {
	subject string
	done    func(*nats.Msg, error)
	stop    func() bool // stops watching the call's context
}

// New returns the Peers of the node with the server id self. All questions end with ctx. Answers in
// progress are added to work.
func New(ctx context.Context, srv *server.Server, self string, work *watch.Tasks) (*Peers, error) {
	p := &Peers{
		ctx: ctx, self: self, conn: srv.Peers, work: work, inbox: srv.Peers.NewInbox() + ".",
		calls: make(map[string]*call), batches: make(map[string]*batch),
	}
	_, err := p.conn.Listen(p.inbox+"*", "", p.onAnswer)
	go func() { // ends with ctx
		for ctx.Err() == nil {
			select {
			case <-srv.Tick():
			case <-ctx.Done():
			}
			p.endLost()
		}
		p.endLost()
	}()
	return p, errors.Join(err, p.Answer(askMany, p.onMany))
}

// Knows reports whether the node is in reach and answers the kind of question.
func (p *Peers) Knows(node, what string) bool { return p.conn.Interest(subjectOf(node, what)) > 0 }

// Send asks without waiting. done is called once, from another goroutine, and must not wait for
// another answer.
func (p *Peers) Send(
	ctx context.Context, node, what string, data []byte, header nats.Header, done func(*nats.Msg, error),
) {
	m := &nats.Msg{Subject: subjectOf(node, what), Data: data, Header: header}
	p.mu.Lock()
	p.last++
	m.Reply = p.inbox + strconv.FormatUint(p.last, 36)
	p.calls[m.Reply] = &call{m.Subject, done, context.AfterFunc(ctx, func() { p.end(m.Reply, nil, ctx.Err()) })}
	p.mu.Unlock()
	err := cmp.Or(p.ctx.Err(), ctx.Err())
	if err == nil {
		err = p.conn.PublishMsg(m)
	}
	if err != nil {
		go p.end(m.Reply, nil, err)
	}
}

// AskMsg is like Send, but waits for the answer.
func (p *Peers) AskMsg(
	ctx context.Context, node, what string, data []byte, header nats.Header,
) (answer *nats.Msg, err error) {
	done := make(chan struct{})
	p.Send(ctx, node, what, data, header, func(m *nats.Msg, failed error) {
		answer, err = m, failed
		close(done)
	})
	<-done
	return answer, err
}

// Ask returns the node's answer. A question that is not a []byte is sent as JSON.
func (p *Peers) Ask(ctx context.Context, node, what string, question any) ([]byte, error) {
	raw, err := encode(question)
	if err != nil {
		return nil, err
	}
	m, err := p.AskMsg(ctx, node, what, raw, nil)
	if err != nil {
		return nil, err
	}
	return m.Data, nil
}

func encode(v any) ([]byte, error) {
	if raw, ok := v.([]byte); ok {
		return raw, nil
	}
	return json.Marshal(v)
}

// Each calls ask for the nodes concurrently, within limit. It returns those for which ask returned nil.
func Each(
	ctx context.Context, nodes []string, limit time.Duration, ask func(ctx context.Context, node string) error,
) []string {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	agreed := make([]string, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			if ask(ctx, node) == nil {
				agreed[i] = node
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(agreed, func(node string) bool { return node == "" })
}

func (p *Peers) onAnswer(m *nats.Msg) {
	var err error
	switch {
	case len(m.Data) > 0:
	case m.Header.Get("Status") == "503":
		err = nats.ErrNoResponders
	case m.Header.Get(headerGone) != "":
		err = ErrGone
	case m.Header.Get(headerFailure) != "":
		err = errors.New(m.Header.Get(headerFailure))
	}
	p.end(m.Subject, m, err)
}

func (p *Peers) end(reply string, m *nats.Msg, err error) {
	p.mu.Lock()
	c := p.calls[reply]
	delete(p.calls, reply)
	p.mu.Unlock()
	if c != nil {
		c.stop()
		c.done(m, err)
	}
}

// endLost ends the questions to nodes that are out of reach, or all when this node closes. The notification
// goes through the inbox, so it cannot overtake an answer that the server has already received.
func (p *Peers) endLost() {
	p.mu.Lock()
	calls := maps.Clone(p.calls)
	p.mu.Unlock()
	for reply, c := range calls {
		if err := p.ctx.Err(); err != nil {
			p.end(reply, nil, err)
		} else if p.conn.Interest(c.subject) == 0 {
			p.conn.PublishMsg(&nats.Msg{Subject: reply, Header: nats.Header{headerGone: {"yes"}}})
		}
	}
}

// Handle calls handle with each question of the kind, in order. handle must send the response itself.
func (p *Peers) Handle(what string, handle func(*nats.Msg)) error {
	_, err := p.conn.Listen(subjectOf(p.self, what), "", handle)
	return err
}

// Answer answers questions of the kind concurrently. answer must bound its own time. A result that is not a
// []byte is sent as JSON, and an error is returned by the other node's Ask.
func (p *Peers) Answer(what string, answer func(question []byte) (any, error)) error {
	_, err := p.AnswerAs(p.self, what, answer)
	return err
}

// AnswerAs is Answer for questions that address this node by something other than its server id.
func (p *Peers) AnswerAs(node, what string, answer func(question []byte) (any, error)) (*nats.Subscription, error) {
	return p.conn.Listen(subjectOf(node, what), "", func(m *nats.Msg) {
		p.work.Go(func() {
			reply := new(nats.Msg)
			v, err := answer(m.Data)
			if err == nil {
				reply.Data, err = encode(v)
			}
			if err != nil {
				reply.Header = nats.Header{headerFailure: {strings.Join(strings.Fields(err.Error()), " ")}}
			}
			m.RespondMsg(reply)
		})
	})
}

// SendHello broadcasts this node's status message to every other reachable node.
func (p *Peers) SendHello(hello []byte) error { return p.conn.Publish(subjectHello, hello) }

// OnHello calls fn with each message that any node, including this one, sends with SendHello.
func (p *Peers) OnHello(fn func([]byte)) error {
	_, err := p.conn.Subscribe(subjectHello, func(m *nats.Msg) { fn(m.Data) })
	return err
}
