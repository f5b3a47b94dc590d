package natsbus

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/cluster"
)

// A node repeats a write after an unknown outcome only if that cannot remove what was written in
// between. Every write verb has a row.
func TestWhichWritesANodeRepeats(t *testing.T) {
	b, _, open := lone(t)
	open("orders", 1)
	to := b.node.routes.Get("orders")
	b.node.backend.Load().Directory = new(cluster.Directory) // its upgrade is unfinished
	// These verbs are not routed to a store's leader, and no node repeats them.
	tried := map[string]bool{
		"cluster.transfer": true, "cluster.verify": true, "cluster.fetch": true, "cluster.ack": true,
		"cluster.nack": true,
	}
	for _, row := range []struct {
		subject, body string
		repeats       bool
	}{
		{"orders.write.append.a", `{"events":[{"type":"T"}]}`, true},
		{"orders.write.appends", `{"appends":[{"stream":"a","events":[{"type":"T"}]}]}`, true},
		{"orders.write.delete.a", `{}`, false},
		{"orders.write.delete.a", `{"expected_version":-2}`, false},
		{"orders.write.delete.a", `{"expected_version":-4}`, false},
		{"orders.write.delete.a", `{"expected_version":0}`, true},
		{"orders.write.delete.a", `{"hard":true}`, true},
		{"orders.write.erase.a", `{}`, true},
		{"orders.write.erased_ack.s", `{"up_to":1}`, true},
		{"orders.write.truncate.a", `{"before":1}`, true},
		{"orders.write.metadata.a", `{"max_count":1,"expected_version":3}`, false},
		{"orders.write.snapshot.a", `{"data":1}`, true},
		{"orders.write.snapshot_delete.a", `{}`, false},
		{"orders.write.snapshot_delete.a", `{"up_to":3}`, true},
		{"orders.write.restore", `{}`, true},
		{"orders.write.view.s", `{"position":1}`, true},
		{"orders.write.subscription.create.s", `{}`, true},
		{"orders.write.subscription.update.s", `{}`, true},
		{"orders.write.subscription.fetch.s", `{}`, true},
		{"orders.write.subscription.ack.s", `{"positions":[1]}`, true},
		{"orders.write.subscription.nack.s", `{"positions":[1]}`, false},
		{"orders.write.subscription.nack.s", `{"positions":[1],"attempts":[1]}`, true},
		{"orders.write.subscription.replay.s", `{}`, false},
		{"orders.write.subscription.replay.s", `{"positions":[1]}`, true},
		{"orders.write.subscription.drop.s", `{"all":true}`, false},
		{"orders.write.subscription.drop.s", `{"positions":[1]}`, true},
		{"orders.write.subscription.delete.s", `{}`, false},
		{"config.write.put.a", `{}`, true},
		{"config.write.put.a", `{"expected_version":-1}`, false},
		{"config.write.delete.a", `{}`, false},
		{"config.write.txn", `{"changes":[{"store":"a","delete":true}]}`, true},
		{"config.write.backup.a", `{"every_ms":1000}`, true},
		{"config.write.backup_job", `{"destination":"d","stores":["*"]}`, true},
		{"config.write.restore", `{}`, true},
		{"config.write.erase.a", `{}`, false},
		{"config.write.erase.a", `{"incarnation":1}`, true},
		{"config.write.erase.a", `{"deleted":true}`, true},
		{"config.write.erased_ack.a", `{"follower":"f","incarnation":1}`, true},
		{"config.write.follower.f", `{"stores":"a*"}`, true},
		{"config.write.follower_delete.f", `{}`, false},
		{"config.write.schema_put.s", `{"schema":{}}`, true},
		{"config.write.schema_put.s", `{"schema":{},"expected_version":3}`, false},
		{"config.write.schema_delete.s", `{}`, false},
		{"config.write.user_put.a", `{}`, true},
		{"config.write.user_put.a", `{"expected_version":1}`, false},
		{"config.write.user_delete.a", `{}`, false},
		{"config.write.auth", `{}`, true},
		{"cluster.write.add.n4", `{}`, true},
		{"cluster.write.replace.n4", `{}`, true},
		{"cluster.write.remove.n4", `{}`, true},
		{"cluster.write.drain.n4", `{}`, true},
		{"cluster.write.undrain.n4", `{}`, true},
		{"cluster.write.set", `{"replicas":3}`, true},
		{"cluster.write.balance", `{}`, true},
		{"cluster.write.finish_upgrade", `{}`, true},
	} {
		r, _ := asked(t, b, "es."+row.subject, row.body)
		w, err := r.verb.write(b.writes, r, to)
		if err != nil && !errors.Is(err, api.ErrFeature) {
			t.Errorf("%s %s: %v", row.subject, row.body, err)
		} else if w.Repeatable != row.repeats {
			t.Errorf("%s %s: repeated is %v, want %v", row.subject, row.body, w.Repeatable, row.repeats)
		}
		verb, _ := api.FindVerb(r.subject)
		tried[verb.Scope+"."+verb.Verb] = true
	}
	for _, v := range api.Verbs {
		if v.Class == api.ClassWrite && !tried[v.Scope+"."+v.Verb] {
			t.Errorf("%s has no row", v.Subject())
		}
	}
}
