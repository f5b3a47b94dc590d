package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/quorate/quorate/internal/base/watch"
)

// A replica's state is copied byte for byte, including any damage. So the receiver verifies the copy before
// using it, and a sender whose copy is refused verifies its own state. See DESIGN.md, "A copy is verified".

// Verifier reads the whole of a group's state. Both functions return an error that matches
// ErrDamaged if the state is at fault. The zero value finds everything sound.
type Verifier struct {
	Own  func(ctx context.Context) error              // verifies this replica's open state machine
	File func(ctx context.Context, path string) error // verifies a file received from another replica's OpenSnapshot
}

// verifiesAtOnce is how many open state machines a node verifies at the same time.
const verifiesAtOnce = 2

// verified is the result of verifying a replica's own state.
type verified struct {
	round watch.Round[struct{}]
	flaw  atomic.Pointer[error] // the damage that the last run found, or nil
}

// damage returns why the state must not be sent, or nil.
func (v *verified) damage() error {
	if err := v.flaw.Load(); err != nil {
		return *err
	}
	return nil
}

func (g *Group) suspect() {
	if g.cfg.OnSuspect != nil {
		g.cfg.OnSuspect()
	}
}

// Verify reads this replica's whole state. After an error that matches ErrDamaged the state is sent
// to no other replica, until a later call finds it sound.
func (g *Group) Verify(ctx context.Context) error {
	if g.cfg.Verifier.Own == nil {
		return nil
	}
	_, err := g.verified.round.Await(ctx, func() (none struct{}, err error) {
		select {
		case g.node.verifies <- none:
			defer func() { <-g.node.verifies }()
		case <-g.ctx.Done():
			return none, ErrClosed
		}
		if err = g.cfg.Verifier.Own(g.ctx); err == nil {
			g.verified.flaw.Store(nil)
		} else if errors.Is(err, ErrDamaged) {
			g.verified.flaw.Store(&err)
		}
		return none, err
	})
	return err
}

// SoundPeer returns another replica that has just verified its state, and whose state is recent enough for
// FetchState. It returns an error if there is none.
func (g *Group) SoundPeer(ctx context.Context) (string, error) {
	first, err := g.store.FirstIndex()
	if err != nil {
		return "", err
	}
	question := binary.AppendUvarint(appendText(nil, g.key), max(first, 1)-1)
	errs := []error{errors.New("no other replica is known to be sound")}
	for _, id := range g.others(g.Replicas()) {
		if !g.node.detector.reachable(id) {
			continue
		}
		if _, err = g.node.transport.Call(ctx, id, methodVerify, question); err == nil {
			return id, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", ServerName(id), err))
	}
	return "", errors.Join(errs...)
}

// answerVerify is the handler of methodVerify. The request has the same form as that of methodState.
func (n *Node) answerVerify(ctx context.Context, body []byte) error {
	d := newDecoder(body)
	key, atLeast := d.Text(), d.Uvarint()
	if err := d.End(); err != nil {
		return err
	}
	g := n.awaitAwake(ctx, key)
	if g == nil {
		return fmt.Errorf("group %q is not open here", key)
	}
	if err := g.canSend(atLeast); err != nil {
		return err
	}
	err := g.Verify(ctx)
	if errors.Is(err, ErrDamaged) {
		g.suspect()
	}
	return err
}

// sentState records whether a state was read to its end. If the peer refuses the state after that, it has
// found a fault in the content.
type sentState struct {
	io.Reader
	complete atomic.Bool
}

func (s *sentState) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if err == io.EOF {
		s.complete.Store(true)
	}
	return n, err
}
