package peer

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"
)

// yes is the answer that confirms. Any other text is the reason for a refusal.
const yes = "yes"

// Refusal is an answer other than yes.
type Refusal string

func (r Refusal) Error() string { return string(r) }

func verdict(answer string) error {
	if answer == yes {
		return nil
	}
	return Refusal(answer)
}

// Confirm asks the node, and returns nil if it answers yes.
func (p *Peers) Confirm(ctx context.Context, node, what string, question any) error {
	answer, err := p.Ask(ctx, node, what, question)
	return cmp.Or(err, verdict(string(answer)))
}

// OnConfirm answers Confirm and ConfirmBatched: yes when check returns nil. Each call of check times out
// after limit.
func OnConfirm[Q any](p *Peers, what string, limit time.Duration, check func(context.Context, Q) error) error {
	answer := func(raw []byte) string {
		ctx, cancel := context.WithTimeout(p.ctx, limit)
		defer cancel()
		var q Q
		err := json.Unmarshal(raw, &q)
		if err == nil {
			err = check(ctx, q)
		}
		if err != nil {
			return err.Error()
		}
		return yes
	}
	p.batched.Store(what, answer)
	return p.Answer(what, func(raw []byte) (any, error) { return []byte(answer(raw)), nil })
}

const (
	askMany   = "many" // several questions of one kind; the answer is a list of texts
	batchMost = 512    // questions in one message
	batchWait = 3 * time.Second
)

type manyQuestions[Q any] struct {
	What  string `json:"what"`
	About []Q    `json:"about"`
}

// batch holds the questions of one kind that the next message to one node will carry.
type batch struct {
	questions []any
	done      chan struct{}
	answers   []string // final, like err, once done is closed
	err       error
}

// ConfirmBatched is Confirm for questions that are answered at once, and that thousands of stores may ask
// together. Only one message of each kind is in flight to a node, and the next carries all questions that
// have come up meanwhile. So a slow node gets fewer messages.
func (p *Peers) ConfirmBatched(ctx context.Context, node, what string, question any) error {
	if !p.Knows(node, askMany) { // the node is gone: fail at once, not after the batch in flight
		return p.Confirm(ctx, node, what, question)
	}
	p.mu.Lock()
	b := p.batches[subjectOf(node, what)]
	if b == nil || b.questions == nil || len(b.questions) == batchMost {
		before := b
		b = &batch{done: make(chan struct{})}
		p.batches[subjectOf(node, what)] = b
		go p.sendBatch(node, what, before, b)
	}
	mine := len(b.questions)
	b.questions = append(b.questions, question)
	p.mu.Unlock()
	select {
	case <-b.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	if b.err != nil {
		return b.err
	}
	return verdict(b.answers[mine])
}

// sendBatch sends b when the batch before it is answered. It ends after batchWait at the latest.
func (p *Peers) sendBatch(node, what string, before, b *batch) {
	defer close(b.done)
	ctx, cancel := context.WithTimeout(p.ctx, batchWait)
	defer cancel()
	if before != nil {
		<-before.done
	}
	p.mu.Lock()
	q := manyQuestions[any]{what, b.questions}
	b.questions = nil // the batch takes no more questions
	p.mu.Unlock()
	var raw []byte
	if raw, b.err = p.Ask(ctx, node, askMany, q); b.err == nil &&
		(json.Unmarshal(raw, &b.answers) != nil || len(b.answers) != len(q.About)) {
		b.err = fmt.Errorf("%d answers to %d questions: %s", len(b.answers), len(q.About), raw)
	}
}

func (p *Peers) onMany(raw []byte) (any, error) {
	var q manyQuestions[json.RawMessage]
	if err := json.Unmarshal(raw, &q); err != nil {
		return nil, err
	}
	answer, known := p.batched.Load(q.What)
	if !known {
		return nil, fmt.Errorf("this node does not answer %q", q.What)
	}
	answers := make([]string, len(q.About))
	for i, one := range q.About {
		answers[i] = answer.(func([]byte) string)(one)
	}
	return answers, nil
}
