package transport

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Requests on one connection are served in order, also if the sender does not await the answers.
func TestPipelinedRequestsAreServedInOrder(t *testing.T) {
	x, _, from, to := pair(t, "1-1", nil)
	c, err := x.link("n2~b", kindLog).get(nil)
	if err != nil {
		t.Fatal(err)
	}
	sizes := map[int]int{7: 300 << 10, 20: 9 << 20} // these two requests take several frames
	sent := make([]*exchange, 32)
	for i := range sent {
		sent[i] = &exchange{resp: new(raft.AppendEntriesResponse), done: make(chan struct{})}
		m, _, err := from.question(appendOf("n1~a", uint64(i+1), make([]byte, i+sizes[i])))
		if err == nil {
			_, err = c.ask(sent[i], from.key, m)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i, e := range sent {
		rpc, want := <-to.Consumer(), uint64(i+1)
		if got := rpc.Command.(*raft.AppendEntriesRequest).Entries[0].Index; got != want {
			t.Fatalf("got entry %d, want %d", got, want)
		}
		rpc.Respond(&raft.AppendEntriesResponse{LastLog: want}, nil)
		<-e.done
		if e.err != nil || e.resp.(*raft.AppendEntriesResponse).LastLog != want {
			t.Fatalf("answer %d: %+v, %v", want, e.resp, e.err)
		}
	}
}

func TestWhatAPeerAcceptsIsTold(t *testing.T) {
	_, _, from, to := pair(t, "1-1", nil)
	var told []uint64
	from.Acknowledged = func(peer string, index uint64) {
		if peer != "n2~b" {
			t.Errorf("%s has accepted something", peer)
		}
		told = append(told, index)
	}
	const refused, failed, large = 3, 4, 5 // what happens to the requests with these entries; the last is split
	go func() {                            // ends with the last request, which the test waits for
		for rpc := range to.Consumer() {
			m := rpc.Command.(*raft.AppendEntriesRequest)
			first := m.Entries[0].Index
			var err error
			if first == failed {
				err = errors.New("the disk is full")
			}
			rpc.Respond(&raft.AppendEntriesResponse{Success: first != refused}, err)
			if first == large+1 {
				return
			}
		}
	}()
	if err := appendOne(from, 1); err != nil {
		t.Fatal(err)
	}
	for _, index := range []uint64{refused, failed} {
		if err := appendOne(from, index); err == nil {
			t.Fatal("no error")
		}
	}
	split := appendOf("n1~a", large, make([]byte, splitBytes))
	split.Entries = append(split.Entries, &raft.Log{Index: large + 1, Term: 2, Data: make([]byte, splitBytes)})
	for _, req := range []*raft.AppendEntriesRequest{appendOf("n1~a", 2, nil), split} {
		if err := from.AppendEntries("n2~b", "n2~b", req, new(raft.AppendEntriesResponse)); err != nil {
			t.Fatal(err)
		}
	}
	if want := []uint64{1, 2, large, large + 1}; !slices.Equal(told, want) {
		t.Errorf("got %v, want %v", told, want)
	}
}

// Everything that waits on a connection ends when the connection breaks, not at its time-out.
func TestABrokenConnectionEndsEverythingAtOnce(t *testing.T) {
	x, y, from, _ := pair(t, "1-1", func(c *Config) { c.IOTimeout = time.Hour })
	single, vote := make(chan error, 1), make(chan error, 1)
	go func() { single <- appendOne(from, 2) }() // this and the next goroutine end when the connection breaks
	go func() {
		vote <- from.RequestVote("n2~b", "n2~b", &raft.RequestVoteRequest{RPCHeader: ownHeader()},
			new(raft.RequestVoteResponse))
	}()
	eventually(t, "all are there", func() bool { return y.Stats().FramesIn == 2 })
	y.mu.Lock()
	for _, a := range y.accepted {
		a.conn.Close()
	}
	y.mu.Unlock()
	for what, err := range map[string]error{"append": <-single, "vote": <-vote} {
		if err == nil || !strings.Contains(err.Error(), "the connection to n2~b broke") {
			t.Errorf("%s: got %v", what, err)
		}
	}
	eventually(t, "both broken connections are counted", func() bool { return x.Stats().Broken == 2 })
}
