package main

import (
	"context"
	"fmt"
	"time"
)

// sleeper is a system whose stores fall asleep, also while other systems are measured.
type sleeper interface {
	// wake appends to the given number of stores, starting at first, and returns when they are awake.
	wake(ctx context.Context, first, stores int) error
}

// wake wakes the stores before a measurement that needs them to be in use.
func wake(ctx context.Context, s system, first, stores int) error {
	if s, ok := s.(sleeper); ok {
		return s.wake(ctx, first, stores)
	}
	return nil
}

// wakeToRead wakes a store with a read instead of an append, so that its number of events stays the same.
func wakeToRead(ctx context.Context, s system, store int) (err error) {
	if _, ok := s.(sleeper); ok {
		_, err = s.readAll(ctx, store, 0, 1)
	}
	return err
}

// wakeWithin is how long one pass over the stores may take, so that the first store is still far from
// falling asleep again.
const wakeWithin = 4 * time.Second

func (q *quorate) wake(ctx context.Context, first, stores int) error {
	conns, closeAll, err := q.clients()
	if err != nil {
		return err
	}
	defer closeAll()
	return eventually(ctx, "the stores are awake", func() error {
		began := time.Now()
		err := all(stores, 64, func(i int) error { return appendOnce(ctx, conns[i%len(conns)], first+i) })
		if took := time.Since(began); err == nil && took > wakeWithin {
			err = fmt.Errorf("an append to each took %s", took.Round(time.Second))
		}
		return err
	})
}

// wake also waits until the clients can find the leaders.
func (n near) wake(ctx context.Context, first, stores int) error {
	if err := n.quorate.wake(ctx, first, stores); err != nil {
		return err
	}
	return all(stores, 1, func(i int) error {
		return eventually(ctx, "the leader is known", func() error {
			_, err := n.leaderOf(ctx, first+i)
			return err
		})
	})
}

// clients connects to each node that runs.
func (q *quorate) clients() (conns []client, closeAll func(), err error) {
	closeAll = func() {
		for _, conn := range conns {
			conn.close()
		}
	}
	for _, i := range q.up() {
		conn, err := q.client(i)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		conns = append(conns, conn)
	}
	return conns, closeAll, nil
}

// appendOnce sends one append, and waits long for its answer.
func appendOnce(ctx context.Context, conn client, store int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return conn.append(ctx, store, 0, payloadOf(256))
}
