// Package storetest has helpers that the tests of stores, replica and delivery share.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
)

// Node is a Raft node with its data directory.
type Node struct {
	*raftnode.Node
	Dir string
}

// Nodes starts Raft nodes n1, n2, … that reach each other, and returns them with their server ids.
// They close when the test ends.
func Nodes(t *testing.T, count int) (nodes []Node, ids []string) {
	t.Helper()
	var addrs sync.Map
	for i := range count {
		identity, err := raftnode.OpenIdentity(t.TempDir(), fmt.Sprint("n", i+1), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { identity.Close() })
		node, err := raftnode.Open(raftnode.Config{
			Identity: identity, Listen: "127.0.0.1:0", ClusterID: func() string { return "c" },
			Resolve: func(id string) (string, error) {
				if addr, ok := addrs.Load(id); ok {
					return addr.(string), nil
				}
				return "", errors.New("not heard yet")
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { node.Close() })
		addrs.Store(identity.ServerID(), node.Addr())
		nodes, ids = append(nodes, Node{node, identity.Dir()}), append(ids, identity.ServerID())
	}
	return nodes, ids
}

// MustChange begins a write, and fails the test unless it succeeds.
func MustChange(t *testing.T, begin func(done func(reply any, err *api.Error)) *api.Error) {
	t.Helper()
	if _, err := Ask[struct{}](new(Answers), begin); err != nil {
		t.Fatal(err)
	}
}

// Answers counts requests and answers, to check that every request is answered once.
type Answers struct{ Asked, Answered atomic.Int64 }

// Ask begins a request and waits for its answer.
func Ask[T any](
	a *Answers, begin func(done func(reply any, err *api.Error)) *api.Error,
) (reply *T, refused *api.Error) {
	type answer struct {
		reply any
		err   *api.Error
	}
	a.Asked.Add(1)
	c := make(chan answer, 2)
	if err := begin(func(reply any, err *api.Error) {
		a.Answered.Add(1)
		c <- answer{reply, err}
	}); err != nil {
		a.Answered.Add(1)
		return nil, err
	}
	got := <-c
	reply, _ = got.reply.(*T)
	return reply, got.err
}

// Want fails the test unless the values are equal.
func Want[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// ComesTrue reports whether ok holds within two minutes.
func ComesTrue(t *testing.T, ok func() bool) bool {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	return watch.Poll(ctx, 10*time.Millisecond, ok) == nil
}
