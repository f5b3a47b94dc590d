package feed

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/cmd/quorate/internal/worker"
)

// TestASequenceIsTakenWithinABatch has the answers of a race that no test can time at a server.
func TestASequenceIsTakenWithinABatch(t *testing.T) {
	ofAFeed := nats.Header{headerPosition: {"2"}, jetstream.ExpectedLastSeqHeader: {"1"}}
	for _, row := range []struct {
		name    string
		second  nats.Header
		answers []jetstream.PubAckFuture
		want    string
	}{
		{"by a feed", ofAFeed, []jetstream.PubAckFuture{stored(true), stored(false), stored(true)}, "<nil>"},
		{"by another program", nil, []jetstream.PubAckFuture{stored(true), stored(false), stored(true)}, "lacks the event at position 2"},
		{"at the end", nil, []jetstream.PubAckFuture{stored(true), stored(false)}, errOvertaken.Error()},
	} {
		s := &stream{JetStream: &JetStream{Stream: "SHOP", Monitor: new(worker.Monitor)}, handle: streamWith{header: row.second}}
		if got := fmt.Sprint(s.awaitAnswers(t.Context(), row.answers)); !strings.Contains(got, row.want) {
			t.Errorf("%s: got %s, want %s", row.name, got, row.want)
		}
	}
}

// stored is JetStream's answer; false: the sequence was not free.
type stored bool

func (stored) Msg() *nats.Msg { return nats.NewMsg("SHOP.a") }

func (s stored) Ok() <-chan *jetstream.PubAck { return readyIf(s, new(jetstream.PubAck)) }

func (s stored) Err() <-chan error {
	return readyIf[error](!s, &jetstream.APIError{ErrorCode: jetstream.JSErrCodeStreamWrongLastSequence})
}

func readyIf[T any](is stored, value T) <-chan T {
	c := make(chan T, 1)
	if is {
		c <- value
	}
	return c
}

type streamWith struct {
	jetstream.Stream
	header nats.Header
}

func (s streamWith) GetMsg(_ context.Context, sequence uint64, _ ...jetstream.GetMsgOpt) (*jetstream.RawStreamMsg, error) {
	return &jetstream.RawStreamMsg{Sequence: sequence, Header: s.header}, nil
}
