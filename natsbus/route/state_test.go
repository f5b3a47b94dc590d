package route

import "testing"

func TestNext(t *testing.T) {
	for name, row := range map[string]struct {
		facts
		want step
	}{
		"a follower":                             {facts{elsewhere: true}, rest},
		"the owner":                              {facts{leads: true, sub: owner}, rest},
		"the owner, beside a relay that is back": {facts{leads: true, sub: owner, elsewhere: true}, rest},
		"the first leader":                       {facts{leads: true}, handOver},
		"the leader of a store that has woken":   {facts{leads: true, quiet: true}, rest},
		"the same, beside a relay":               {facts{leads: true, quiet: true, elsewhere: true}, handOver},
		"the same, with its gate left closed":    {facts{leads: true, quiet: true, gate: held}, handOver},
		"a new leader":                           {facts{leads: true, elsewhere: true}, handOver},
		"a leader once more":                     {facts{leads: true, sub: formerLeader}, handOver},
		"a new leader whose clients wait":        {facts{leads: true, gate: diverted}, handOver},
		"an owner whose clients are diverted":    {facts{leads: true, sub: owner, gate: diverted}, claim},
		"the last leader, alone":                 {facts{sub: formerLeader}, wait},
		"the last leader, beside the next":       {facts{sub: formerLeader, elsewhere: true}, claim},
		"the store sleeps":                       {facts{}, rest},
		"a write to a store that sleeps":         {facts{seeking: true}, seek},
		"a leader died before it subscribed":     {facts{gate: diverted, lapsed: true}, reopen},
		"many leaders have died":                 {facts{allDiverted: true}, rest},
		"no leader yet":                          {facts{gate: diverted}, wait},
		"a leader again":                         {facts{gate: diverted, elsewhere: true}, claim},
		"a leader again, for one of many":        {facts{gate: diverted, elsewhere: true, allDiverted: true}, rest},
		"a hand-over that may be given up":       {facts{gate: held, elsewhere: true}, claim},
		"a hand-over whose leader is gone":       {facts{gate: held, lapsed: true}, release},
		"writes to a store of other nodes":       {facts{allDiverted: true, elsewhere: true, seeking: true}, seek},
		"a store of other nodes is dropped":      {facts{gate: diverted, vanished: true}, drop},
		"a dropped store lingers":                {facts{over: true, sub: formerLeader, vanished: true}, rest},
	} {
		if got := next(row.facts); got != row.want {
			t.Errorf("%s: step %d, want %d", name, got, row.want)
		}
	}
}

// For all combinations of facts, only a leader subscribes, and a route is not idle while writes are stuck.
func TestNextOfAllFacts(t *testing.T) {
	for n := range 3 * 3 << 7 {
		bit := func(i int) bool { return n>>i&1 == 1 }
		f := facts{
			gate: gateState(n >> 7 / 3), sub: subState(n >> 7 % 3),
			vanished: bit(0), leads: bit(1), elsewhere: bit(2), allDiverted: bit(3),
			lapsed: bit(4), seeking: bit(5), quiet: bit(6),
		}
		stuck := f.gate == held || f.sub == formerLeader || f.seeking ||
			f.leads && f.sub != owner && (!f.quiet || f.elsewhere || f.gate == diverted)
		if step := next(f); step == handOver && !f.leads || step == rest && stuck {
			t.Errorf("%+v: step %d", f, step)
		}
	}
}
