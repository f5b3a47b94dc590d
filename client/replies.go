package client

import (
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// replies dispatches the replies to asynchronous requests. Such requests are published in the order of the
// calls of ask, which a goroutine per request would not preserve.
type replies struct {
	client *Client

	mu      sync.Mutex // guards what follows
	inbox   string     // ends with a dot; empty before the first request
	next    uint64
	waiting map[string]*asked // by the last token of the reply subject
}

type asked struct {
	done   func(data []byte, err error)
	late   *time.Timer
	forget func() // unregisters the request from Client.losses
}

// ask publishes the request. done is called once, from another goroutine, with the answer, or with
// why there is none.
func (a *replies) ask(m *nats.Msg, limit time.Duration, done func(data []byte, err error)) {
	token, err := a.expect(m, limit, done)
	if err == nil {
		err = a.client.nc.PublishMsg(m)
	}
	if err != nil {
		go a.end(token, nil, err) // exits when done returns
	}
}

// expect gives the request a subject for its reply.
func (a *replies) expect(m *nats.Msg, limit time.Duration, done func([]byte, error)) (token string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.inbox == "" {
		inbox := a.client.nc.NewInbox() + "."
		if _, err = a.client.nc.Subscribe(inbox+"*", a.answered); err == nil { // ends with the connection
			a.inbox, a.waiting = inbox, make(map[string]*asked)
		}
	}
	a.next++
	token = strconv.FormatUint(a.next, 36)
	if err != nil {
		go done(nil, err) // exits when done returns
		return token, err
	}
	a.waiting[token] = &asked{
		done: done,
		late: time.AfterFunc(limit, func() { a.end(token, nil, nats.ErrTimeout) }),
		// end runs in a new goroutine, because losses holds its lock during the callback.
		forget: a.client.losses.add(func(why error) { go a.end(token, nil, why) }),
	}
	m.Reply = a.inbox + token
	return token, nil
}

func (a *replies) answered(m *nats.Msg) {
	var err error
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		err = nats.ErrNoResponders
	}
	a.end(m.Subject[strings.LastIndexByte(m.Subject, '.')+1:], m.Data, err)
}

func (a *replies) end(token string, data []byte, err error) {
	a.mu.Lock()
	q := a.waiting[token]
	delete(a.waiting, token)
	a.mu.Unlock()
	if q == nil {
		return // the request has already ended
	}
	q.late.Stop()
	q.forget()
	q.done(data, err)
}
