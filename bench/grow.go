package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	growClients = 64
	growBeside  = 20 * time.Second // how long the load is measured before the replicas move, and afterwards
)

// growRows are the rows about a cluster that grows from three nodes to six.
type growRows struct{ time, cpu, latency, refused, freed *result }

func newGrowRows(stores int) growRows {
	name := fmt.Sprintf("from three nodes to six with %s stores: ", thousands(stores))
	return growRows{
		time: newResult(topicStores, name+"until the replicas are spread", "s").lower().
			note(fmt.Sprintf("%d clients append to as many stores as fast as they can; the others sleep", growClients)),
		cpu: newResult(topicStores, name+"processor time per move", "ms").lower().goal(atMost(15)).
			note("of all nodes for one replica, beyond what the appends take"),
		latency: newResult(topicStores, name+"99 % of appends take", "times as long").lower().goal(atMost(2)).
			note("as on average before the moves and after them"),
		refused: newResult(topicStores, name+"appends that fail", "appends").lower(),
		freed:   newResult(topicStores, name+"freed on the first three", "MB").note("with --keep-moved 30s"),
	}
}

func (r growRows) all() []*result { return []*result{r.time, r.cpu, r.latency, r.refused, r.freed} }

// grow measures a cluster that grows from three nodes to six. It takes a long time, so -limit does not apply
// to it.
func (b *bench) grow(ctx context.Context, stores int) {
	r := newGrowRows(stores)
	if stores < growClients || ctx.Err() != nil || !b.wanted(r.all()...) {
		return
	}
	q := &quorate{
		dir: filepath.Join(b.dir, "grow"), size: 6, binary: b.quorate,
		title: nameQuorate, sleepsSoon: true, founders: 3,
	}
	defer q.stop()
	if err := b.growOf(ctx, q, stores, r); err != nil {
		fail(ctx, q, err, r.all()...)
	}
	b.add(ctx, r.all()...)
}

func (b *bench) growOf(ctx context.Context, q *quorate, stores int, r growRows) error {
	b.progress("%d stores on three nodes", stores)
	if err := q.start(ctx); err != nil {
		return err
	}
	err := all(stores, b.makers, func(i int) error {
		return eventually(ctx, "the store is made", func() error { return q.tenant(ctx, i, "{}") })
	})
	if err == nil {
		err = q.awaitSleep(ctx)
	}
	for i := q.founders; i < len(q.cmds) && err == nil; i++ {
		err = q.add(ctx, i)
	}
	if err != nil {
		return err
	}
	w := workload{clients: growClients, stores: growClients, size: 256}
	conns, err := w.connect(q)
	defer func() {
		for _, conn := range conns {
			conn.close()
		}
	}()
	if err != nil {
		return err
	}
	before, err := w.run(ctx, q, conns, growBeside, 0)
	if err != nil {
		return err
	}
	held := q.heldByFounders()
	var moves int
	var took time.Duration
	var failed error
	w.during = func() { moves, took, failed = q.spread(ctx, b.progress) }
	during, err := w.run(ctx, q, conns, growBeside, 0)
	if err := errors.Join(failed, err); err != nil {
		return err
	}
	w.during = nil
	after, err := w.run(ctx, q, conns, growBeside, 0) // six busy nodes on one machine cost more than three
	if err != nil {
		return err
	}
	appends := during.rate * took.Seconds()
	r.time.took(ctx, q, took.Seconds(), nil)
	r.cpu.took(ctx, q, (during.cost.Nodes-(before.cost.Nodes+after.cost.Nodes)/2)*appends/1000/float64(moves), nil)
	r.latency.took(ctx, q, 2*during.delay.Most/(before.delay.Most+after.delay.Most), nil)
	r.refused.took(ctx, q, float64(during.failed), nil)
	b.progress("%d replicas have moved; appends before, meanwhile and after: %+v, %+v, %+v",
		moves, before, during, after)
	err = eventually(ctx, "the old replicas are deleted", func() error {
		if left := q.disk(func(path string) bool { return strings.Contains(path, "/removed/") }); left > 0 {
			wait(ctx, time.Second)
			return fmt.Errorf("%d bytes are left", left)
		}
		return nil
	})
	r.freed.took(ctx, q, float64(held-q.heldByFounders())/1e6, err)
	return nil
}

// add starts a node and adds it to the cluster.
func (q *quorate) add(ctx context.Context, node int) error {
	if err := q.restart(node); err != nil {
		return err
	}
	return eventually(ctx, "the node is let in", func() error {
		try, stop := context.WithTimeout(ctx, 20*time.Second)
		defer stop()
		if _, err := q.reader.ChangeMember(try, "add", fmt.Sprint("n", node+1), api.MemberRequest{}); err != nil {
			return err
		}
		return q.ready(ctx, node)
	})
}

// heldByFounders returns the size in bytes of the replicas on the founding nodes, excluding the stores that
// clients write to.
func (q *quorate) heldByFounders() int64 {
	founders := processes{dir: q.dir, cmds: q.cmds[:q.founders]}
	return founders.disk(func(path string) bool {
		var id int // the id in the store's record; the clients' stores were created first
		fmt.Sscanf(filepath.Base(filepath.Dir(path)), "%d-", &id)
		return id > 2*growClients
	})
}

// spread starts the replica moves immediately, and returns how many replicas moved and how long that took.
func (q *quorate) spread(ctx context.Context, progress func(string, ...any)) (moves int, _ time.Duration, _ error) {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	began := time.Now()
	res, err := q.reader.Balance(ctx, api.BalanceRequest{})
	if err != nil {
		return 0, 0, err
	}
	for told := began; ; {
		wait(ctx, 3*time.Second)
		info, err := q.reader.ClusterInfo(ctx)
		if err != nil || info.Spreading == nil {
			return res.Replicas, time.Since(began), err
		}
		if time.Since(told) > 20*time.Second {
			told = time.Now()
			progress("%s", info.Spreading.Text())
		}
	}
}
