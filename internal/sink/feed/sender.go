package feed

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// window bounds the messages that are under way.
const window = 3000

// sender publishes messages and collects JetStream's answers. It takes a fraction of the CPU of
// nats.go's asynchronous publisher, which has a future and a decoded answer for each message.
type sender struct {
	conn    *nats.Conn
	onError nats.ErrHandler // the connection's own
	inbox   *nats.Subscription
	answers chan *nats.Msg
	lost    chan nats.Status // signals the loss of the connection
	denied  chan error       // the server's refusals of subjects, which come instead of an answer
	prefix  string           // prefix of the reply subjects, which end with the message's number

	subjects        []string // of the messages in flight
	first, next     uint64   // the messages in flight have the numbers [first, next)
	lowest, highest uint64   // sequences of the messages that the last await has seen stored; 0 if none
	// For each result of the last await that JetStream has dropped as a duplicate: the sequence of the original.
	originals map[int]uint64
}

func newSender(conn *nats.Conn) (s *sender, err error) {
	s = &sender{
		conn: conn, answers: make(chan *nats.Msg, 2*window), prefix: conn.NewInbox() + ".", originals: map[int]uint64{},
	}
	if s.inbox, err = conn.ChanSubscribe(s.prefix+"*", s.answers); err != nil {
		return nil, err
	}
	s.lost = conn.StatusChanged(nats.RECONNECTING, nats.CLOSED)
	s.denied, s.onError = make(chan error, window), conn.ErrorHandler()
	conn.SetErrorHandler(func(c *nats.Conn, sub *nats.Subscription, err error) {
		if errors.Is(err, nats.ErrPermissionViolation) && len(s.denied) < window {
			s.denied <- err
		}
		if s.onError != nil {
			s.onError(c, sub, err)
		}
	})
	return s, nil
}

func (s *sender) close() {
	s.conn.RemoveStatusListener(s.lost)
	s.conn.SetErrorHandler(s.onError)
	s.inbox.Unsubscribe()
}

// send sets the message's reply subject and publishes it. The caller may reuse the message.
func (s *sender) send(m *nats.Msg) error {
	var reply [96]byte
	m.Reply = string(strconv.AppendUint(append(reply[:0], s.prefix...), s.next, 36))
	err := s.conn.PublishMsg(m)
	if err == nil {
		s.next, s.subjects = s.next+1, append(s.subjects, m.Subject)
	}
	return err
}

// errUnanswered is the result of a message whose answer has not come.
var errUnanswered = context.DeadlineExceeded

// await returns a result for each message sent since the last call, which is nil if the message was stored.
// It waits until all are answered, or until no answer has arrived for answerWait.
func (s *sender) await(ctx context.Context) []error {
	first, results := s.first, make([]error, s.next-s.first)
	subjects := s.subjects
	s.first, s.subjects, s.lowest, s.highest = s.next, subjects[:0], 0, 0
	clear(s.originals)
	for i := range results {
		results[i] = errUnanswered
	}
	silence := time.NewTimer(answerWait)
	defer silence.Stop()
	for open := len(results); open > 0; {
		var m *nats.Msg
		select {
		case m = <-s.answers:
		default:
			silence.Reset(answerWait)
			select {
			case m = <-s.answers:
			case err := <-s.denied:
				for i, subject := range subjects {
					if results[i] == errUnanswered && strings.Contains(err.Error(), strconv.Quote(subject)) {
						results[i] = err
						open--
						break
					}
				}
				continue
			case <-silence.C:
			case <-s.lost:
			case <-ctx.Done():
			}
		}
		if m == nil {
			break
		}
		n, err := strconv.ParseUint(strings.TrimPrefix(m.Subject, s.prefix), 36, 64)
		if i := n - first; err == nil && i < uint64(len(results)) && results[i] == errUnanswered {
			results[i] = resultOf(m)
			s.noteSequence(int(i), m.Data)
			open--
		}
	}
	return results
}

func (s *sender) noteSequence(result int, answer []byte) {
	_, rest, _ := bytes.Cut(answer, []byte(`"seq":`))
	digits := rest[:len(rest)-len(bytes.TrimLeft(rest, "0123456789"))]
	switch n := number(string(digits)); {
	case bytes.Contains(rest, []byte(`"duplicate"`)):
		s.originals[result] = n
	case n > 0:
		s.lowest, s.highest = min(cmp.Or(s.lowest, n), n), max(s.highest, n)
	}
}

func resultOf(answer *nats.Msg) error {
	switch status := answer.Header.Get("Status"); {
	case bytes.HasPrefix(answer.Data, []byte(`{"stream":`)) && !bytes.Contains(answer.Data, []byte(`"error":`)):
		return nil
	case status == "503":
		return nats.ErrNoResponders
	case status != "":
		return errors.New("JetStream answers " + status + " " + answer.Header.Get("Description"))
	}
	if err := refusalIn(answer.Data); err != nil {
		return err
	}
	if !bytes.Contains(answer.Data, []byte(`"seq":`)) {
		return errors.New("the answer is not JetStream's; another program answers on the stream's subjects")
	}
	return nil
}
