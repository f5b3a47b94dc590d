package sinks

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// trial is one scenario in one mode, with every kind of follower. It has a user, a database and JetStream of its
// own. The scenario happens to the store a. The followers of the pattern also have b, which must not suffer.
type trial struct {
	*feedShop
	mode      modes
	admin     string // a file with the credentials
	a, b      string
	hub       *e2e.Hub
	db        *pgx.Conn
	followers []*follower
	opened    chan struct{} // closed to let the slow processes continue

	ledger    ledger
	erasures  []erasure
	stores    []string // those that take appends
	begun     bool     // the scenario is under way
	down      bool     // the only node of a is down
	backedUp  ledger
	restored  string // what the last restore has printed
	yesterday func() // restores the destinations
}

func newTrial(t *testing.T, g *e2e.Guarded, pg *testcluster.Postgres, name string, mode modes) *trial {
	r := &trial{
		feedShop: &feedShop{viewShop: &viewShop{T: t, c: g.Cluster, pg: pg, cl: g.Admin, name: name, dir: t.TempDir()}},
		mode:     mode, admin: e2e.CredsOf(t, g.Boss), a: name + "-a", b: name + "-b", hub: newJetStream(t).Start(),
		ledger: ledger{}, opened: make(chan struct{}),
	}
	r.use(r.hub.URL())
	r.url = pg.URL
	r.sql("create user " + name)
	r.sql("create database " + name + " owner " + name)
	r.url = pg.URLOf(name, name)
	r.db = r.connect("")
	r.grant(name + "-*")
	t.Cleanup(func() { // or the stores of all trials would keep the shared cluster busy
		for _, store := range r.stores {
			ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
			r.cl.DeleteStore(ctx, store, api.ConfigDeleteRequest{}) // the test does not depend on it
			cancel()
		}
	})
	for index := range kindNames {
		r.followers = append(r.followers, r.newFollower(index))
	}
	return r
}

func (r *trial) token() string      { return "secret-of-" + r.name }
func (r *trial) login() nats.Option { return nats.UserInfo(r.name, r.token()) }

// grant gives the followers' user its role in these stores, and in no others.
func (r *trial) grant(stores string) {
	r.ok(r.cl.PutUser(e2e.Patiently(r.T), r.name, api.UserPutRequest{
		Tokens: []string{fmt.Sprintf("%x", sha256.Sum256([]byte(r.token())))},
		Grants: []api.Grant{e2e.GrantOf(api.Writer, stores)},
	}))
}

// run plays the scenario.
func (r *trial) run(s *scenario) {
	r.create(r.a, api.StoreOptions{Nodes: s.nodes})
	r.create(r.b, api.StoreOptions{})
	r.write(r.a, "ann", "bob", "ann")
	r.write(r.b, "ann", "bob")
	r.startAll()
	r.settle("the followers have begun", nil)
	r.awaitListed()
	if s.before != nil {
		s.before(r)
		r.settle("the scenario is prepared", nil)
	}
	r.awaitStarted()
	exceptions, release := s.exceptionsIn(r.mode), func() {}
	switch r.begun = true; r.mode {
	case whileAway:
		r.stopAll()
	case withTwo:
		release = r.holdUp(exceptions)
	}
	s.do(r)
	r.check(exceptions) // for its audit of the proofs, while the followers are away or held up
	if r.mode == whileAway {
		r.startAll()
	}
	release()
	r.settle("the followers have followed", exceptions)
	// A wrong notice may still be on its way. It would come before these events.
	r.writeToAll()
	r.settle("the followers have continued", exceptions)

	if s.then != nil {
		s.then(r)
	}
	var lasting []exception
	for _, x := range exceptions {
		if !x.passes && x.remedy == nil {
			lasting = append(lasting, x)
		}
		for _, f := range r.followers {
			if x.remedy != nil && f.kind&x.kinds != 0 {
				f.stop()
				x.remedy(f)
				f.startAll()
			}
		}
	}
	if s.then != nil || len(lasting) < len(exceptions) {
		r.writeToAll()
		r.settle("the trouble is over", lasting)
	}
}

func (r *trial) startAll() {
	for _, f := range r.followers {
		f.startAll()
	}
}

func (r *trial) stopAll() {
	for _, f := range r.followers {
		f.stop()
	}
}

func (f *follower) startAll() {
	f.processes = []process{f.start()}
	if f.mode == withTwo {
		f.processes = append(f.processes, f.start())
	}
}

func (f *follower) stop() {
	for _, p := range f.processes {
		p.Stop()
	}
	f.processes = nil
}

// awaitListed waits until the store knows that each follower follows erasures, and has got all acknowledgements.
func (r *trial) awaitListed() {
	r.until("the store lists every follower", func() error {
		list, err := r.cl.Store(r.a).Subscriptions(e2e.Patiently(r.T))
		for _, f := range r.followers {
			if !slices.ContainsFunc(list, func(s api.SubscriptionInfo) bool {
				return s.Name == f.name && s.Erasures == api.FollowerDone && s.Lag == 0
			}) {
				err = errors.Join(err, fmt.Errorf("%s is not done in %+v", f.name, list))
			}
		}
		return err
	})
}

// awaitStarted waits until each command is past its start, where it treats a missing store differently.
func (r *trial) awaitStarted() {
	r.until("every command has started", func() error {
		for _, f := range r.followers {
			for _, p := range f.processes {
				if _, is := p.(command); is && !strings.Contains(p.Output(), "caught up") &&
					!strings.Contains(p.Output(), "standing by") {
					return fmt.Errorf("%s has not", f.name)
				}
			}
		}
		return nil
	})
}

// holdUp writes an event, of ann if possible, and returns once one process of each follower is in the middle of it.
func (r *trial) holdUp(exceptions []exception) (release func()) {
	lock := r.connect(fmt.Sprintf("begin; lock table %s_sql, %[1]s_sqls in share mode", r.name))
	if slices.Contains(r.erasures, erasure{r.a, "ann"}) {
		r.append(r.a, "bob", slowData)
	} else {
		r.append(r.a, "ann", slowData)
	}
	r.until("each follower has the slow event in flight", func() error {
		for _, f := range r.followers {
			caught := f.gate.caught.Load()
			if f.kind&sqlViews != 0 {
				r.must(r.db.QueryRow(r.Context(), `select count(*) > 0 from pg_locks
					where not granted and relation = $1::text::regclass
					and database = (select oid from pg_database where datname = current_database())`,
					f.name).Scan(&caught))
			}
			if !caught {
				return fmt.Errorf("%s has not", f.name)
			}
		}
		return nil
	})
	return func() {
		// The other processes first get the time of two round trips, in which they could overtake the slow ones.
		for range 2 {
			marker := r.write(r.b, "bob")
			r.until("a slow event holds up no other store", func() error {
				r.check(exceptions)
				for _, f := range r.followers {
					if f.kind&subscribers&^ofOneStore != 0 && f.model.backup().rows[marker].count == 0 {
						return fmt.Errorf("%s lacks %v", f.name, marker)
					}
				}
				return nil
			})
		}
		close(r.opened)
		lock.Close(r.Context())
		for _, f := range r.followers {
			f.slow.Wait()
		}
	}
}

// until is like testcluster.Eventually. It polls less often, since many trials run side by side, and shows what
// the followers that the error names have printed.
func (r *trial) until(what string, ok func() error) {
	r.Helper()
	tick, deadline := time.NewTicker(100*time.Millisecond), time.Now().Add(testcluster.Patience)
	defer tick.Stop()
	for err := ok(); err != nil; err = ok() {
		if now := <-tick.C; now.After(deadline) {
			r.fail(fmt.Errorf("waited until %s:\n%w", what, err))
		}
	}
}

func (r *trial) fail(err error) {
	r.Helper()
	r.Error(err)
	for _, f := range r.followers {
		for _, p := range f.processes {
			if strings.Contains(err.Error(), f.name+" ") {
				r.Logf("--- output of %s\n%s", f.name, p.Output())
			}
			if c, ok := p.(command); ok {
				c.Kill() // or it would print its output too
			}
		}
	}
	r.FailNow()
}

// settle waits until every destination agrees with the ledger, and every proof is done, but for the exceptions.
func (r *trial) settle(what string, exceptions []exception) {
	r.Helper()
	r.until(what, func() error { return r.check(exceptions) })
}

// check returns what is not settled yet. It fails the test if a proof clears a follower too early.
func (r *trial) check(exceptions []exception) (unsettled error) {
	r.Helper()
	proofs := map[erasure]proof{}
	for _, x := range r.erasures { // before the destinations are read, so that the audit cannot blame wrongly
		proofs[x] = r.proofOf(x)
	}
	for _, f := range r.followers {
		allowed, wrong := f.excuse(exceptions)
		has, err := f.holdings()
		if err != nil {
			wrong = append(wrong, err.Error())
		}
		for x, p := range proofs {
			cleared, left := p.clears(f.name, f.stores), r.ledger.remains(x, has)
			switch {
			case !api.MatchStore(f.stores, x.store):
			case cleared && len(left) > 0 && allowed&clearedEarly == 0 && !f.blamed:
				f.blamed = true
				r.Errorf("%s still has %v, but the proof of %v clears it: %v", f.name, left, x, p.states)
			case !cleared && allowed&unproven == 0:
				wrong = append(wrong, fmt.Sprintf("is %q in the proof of %v", p.states[f.name], x))
			}
		}
		if wrong = append(wrong, r.ledger.judge(f.stores, has, r.a, allowed)...); len(wrong) > 0 {
			unsettled = errors.Join(unsettled, fmt.Errorf("%s %s", f.name, strings.Join(wrong, "; ")))
		}
	}
	return unsettled
}

// excuse returns the follower's leeway, and lists where it is more silent than its exceptions say.
func (f *follower) excuse(exceptions []exception) (allowed leeway, wrong []string) {
	if f.kind&(subscribers|feedOfAll) != 0 { // they deliver at least once
		allowed = repeats
	}
	mayExit := false
	for _, x := range exceptions {
		if x.kinds&f.kind == 0 {
			continue
		}
		allowed, mayExit = allowed|x.allows, mayExit || x.exits
		if x.says != "" && !slices.ContainsFunc(f.processes, func(p process) bool {
			return strings.Contains(p.Output(), x.says) && !(x.exits && p.Running())
		}) {
			wrong = append(wrong, fmt.Sprintf("has not said %q (and exited: %t)", x.says, x.exits))
		}
		if x.warned && !strings.Contains(f.restored, f.name) {
			wrong = append(wrong, "is not named by the restore: "+f.restored)
		}
	}
	if !mayExit && slices.ContainsFunc(f.processes, func(p process) bool { return !p.Running() }) {
		wrong = append(wrong, "has exited")
	}
	return allowed, wrong
}

func (r *trial) proofOf(x erasure) proof {
	ctx, cancel := context.WithTimeout(r.Context(), testcluster.Patience)
	defer cancel()
	if x.stream == "" {
		res, err := r.cl.StoreErased(ctx, x.store, api.StoreErasedRequest{ListOnly: r.down})
		r.must(err)
		return proofOfStore(res)
	}
	if r.down { // the store cannot answer, so it proves nothing
		return proof{}
	}
	res, err := r.cl.Store(x.store).Erased(ctx, api.ErasedRequest{Stream: x.stream})
	r.must(err)
	return proofOfStream(res)
}
