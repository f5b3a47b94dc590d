package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/quorate/quorate/internal/base/wire"
)

// Methods of control calls and messages between nodes. A text is a length (uvarint) followed by that many
// bytes, and a number is a uvarint. Method 8 is retired.
const (
	methodReadIndex    byte = 1  // call: a group's key; answers an index, 8 bytes, and commit notices
	methodIsOpen       byte = 2  // call: a group's key; answered if the group could take over, see transfer.go
	methodProbe        byte = 3  // call: see detector.encodeLocked; the answer has the same format
	methodStatus       byte = 4  // call: see replicastatus.go
	methodTerms        byte = 5  // call: see termcheck.go
	methodCommits      byte = 6  // message: see commitnotice.go
	methodResigned     byte = 7  // message: a group's key; its sender led it and has closed it
	methodWish         byte = 9  // call: see wish.go
	methodState        byte = 10 // call: see statecopy.go
	methodSums         byte = 11 // call: see compare.go
	methodBytes        byte = 12 // call: a group's key; answers how large its state is, a number
	methodOwner        byte = 13 // call: see CallOwner
	methodReady        byte = 14 // call: see sleep.go
	methodAsleep       byte = 15 // call: see sleep.go
	methodRequestSleep byte = 16 // message: see Group.RequestSleep
	methodVerify       byte = 17 // call: see verify.go
)

// OnOwnerCall sets the function that answers CallOwner. The function is called concurrently.
func (n *Node) OnOwnerCall(answer func(body []byte) ([]byte, error)) { n.owner.Store(&answer) }

// CallOwner sends body to the function that a server has set with OnOwnerCall, and returns the answer. The
// server may be this one.
func (n *Node) CallOwner(ctx context.Context, server string, body []byte) ([]byte, error) {
	if server == n.ServerID() {
		return n.handleCall(ctx, server, methodOwner, body)
	}
	return n.transport.Call(ctx, server, methodOwner, body)
}

func (n *Node) handleCall(ctx context.Context, from string, method byte, body []byte) ([]byte, error) {
	switch method {
	case methodProbe:
		return n.detector.answer(from, body)
	case methodStatus:
		return n.answerStatus(from, body)
	case methodTerms:
		return n.answerTerms(body)
	case methodWish:
		return n.answerWish(ctx, from, body)
	case methodState:
		return n.answerState(from, body)
	case methodVerify:
		return nil, n.answerVerify(ctx, body)
	case methodSums:
		return n.answerSums(ctx, body)
	case methodReady, methodAsleep:
		return nil, n.answerSleep(from, method, body)
	case methodOwner:
		if answer := n.owner.Load(); answer != nil {
			return (*answer)(body)
		}
		return nil, errors.New("the node is starting")
	}
	g, _ := n.wanted(string(body))
	if g == nil {
		return nil, fmt.Errorf("group %q is not open here", body)
	}
	switch method {
	case methodReadIndex:
		return g.answerReadIndex(ctx)
	case methodIsOpen:
		if n.stops.Load() {
			return nil, errStops
		}
		return g.answerIsOpen(), nil
	case methodBytes:
		bytes, err := g.machine.Bytes()
		return binary.AppendUvarint(nil, uint64(bytes)), err
	}
	return nil, fmt.Errorf("unknown control method %d: the caller is of another version", method)
}

// handleMessage handles a one-way message from a peer.
func (n *Node) handleMessage(from string, method byte, body []byte) {
	switch method {
	case methodCommits:
		if err := n.onCommits(from, body); err != nil {
			n.cfg.Logger.Warn("a message of a peer is not understood", "peer", from, "error", err)
		}
	case methodResigned:
		if g := n.group(string(body)); g != nil {
			g.leaderResigned(from)
		}
	case methodRequestSleep:
		n.onRequestSleep(string(body))
	default:
		n.cfg.Logger.Warn("unknown message from a peer: it is of another version", "peer", from, "method", method)
	}
}

var errShortMessage = errors.New("control message is cut off or has bytes left over")

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// newDecoder returns a decoder for a control message or a sleep record.
func newDecoder(b []byte) wire.Decoder { return wire.NewDecoder(b, errShortMessage) }
