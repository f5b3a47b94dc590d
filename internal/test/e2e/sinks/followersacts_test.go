package sinks

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
)

// This file has what the scenarios of TestFollowers do. Each act is also entered in the ledger.

// operate runs a command as the cluster's admin, and returns what it has printed.
func (r *trial) operate(args ...string) string {
	r.Helper()
	return r.c.StartCommand(r.T, []string{"QUORATE_CREDS=" + r.admin, "QUORATE_TIMEOUT=1m"}, args...).Ends(0).Output()
}

func (r *trial) create(store string, o api.StoreOptions) {
	r.ok(r.cl.CreateStore(e2e.Patiently(r.T), store, api.ConfigPutRequest{Options: &o}))
	r.stores = append(r.stores, store)
}

func (r *trial) tryAppend(store, stream, data string) error {
	events := []api.NewEvent{{Type: "Noted", Data: []byte(strconv.Quote(data))}}
	_, err := r.cl.Store(store).Append(e2e.Patiently(r.T), stream, events, client.Any)
	if err == nil {
		r.ledger[fact{store, data}] = &ledgerEntry{stream: stream, recent: r.begun}
	}
	return err
}

func (r *trial) append(store, stream, data string) fact {
	r.Helper()
	r.must(r.tryAppend(store, stream, data))
	return fact{store, data}
}

// write appends an event to each of the streams, and returns the last.
func (r *trial) write(store string, streams ...string) (last fact) {
	r.Helper()
	for _, stream := range streams {
		last = r.append(store, stream, fmt.Sprint(stream, "-", len(r.ledger)))
	}
	return last
}

func (r *trial) writeToAll() {
	for _, store := range r.stores {
		r.write(store, "zoe")
	}
}

// shut notes that the store takes no appends.
func (r *trial) shut(store string) {
	r.stores = slices.DeleteFunc(r.stores, func(s string) bool { return s == store })
}

func (r *trial) eraseAnn() {
	r.ok(r.cl.Store(r.a).EraseStream(e2e.Patiently(r.T), "ann", api.EraseRequest{}))
	for f, e := range r.ledger {
		if f.store == r.a && e.stream == "ann" {
			e.fate = fateStreamErased
		}
	}
	r.erasures = append(r.erasures, erasure{r.a, "ann"})
}

func (r *trial) drop() {
	r.ok(r.cl.DeleteStore(e2e.Patiently(r.T), r.a, api.ConfigDeleteRequest{}))
	r.ledger.change(r.a, fateLost, fateExists)
	r.shut(r.a)
}

func (r *trial) eraseWhole(store string) {
	r.ok(r.cl.EraseStore(e2e.Patiently(r.T), store, api.StoreEraseRequest{}))
	r.ledger.change(store, fateStoreErased, fateExists, fateLost)
	r.erasures = append(r.erasures, erasure{store: store})
	r.shut(store)
}

func (r *trial) eraseDeleted() {
	r.ok(r.cl.EraseStore(e2e.Patiently(r.T), r.a, api.StoreEraseRequest{Deleted: true}))
	r.ledger.change(r.a, fateStoreErased, fateLost)
	r.erasures = append(r.erasures, erasure{store: r.a})
}

// recreate gives the new store more events than the old one had, so that no position betrays it.
func (r *trial) recreate() {
	r.create(r.a, api.StoreOptions{})
	r.write(r.a, "ann", "cy", "cy", "cy", "cy")
}

func (r *trial) backUp() {
	r.operate("backup", r.a, filepath.Join(r.dir, "backup"))
	r.backedUp = r.ledger.existing(r.a)
}

// backUpEarly takes a backup that lacks two events which the followers have.
func (r *trial) backUpEarly() {
	r.backUp()
	r.write(r.a, "bob", "dan")
}

func (r *trial) restoreAs(store string) {
	r.restored = r.operate("restore", store, filepath.Join(r.dir, "backup"))
	r.ledger.restore(store, r.backedUp)
	r.stores = append(r.stores, store)
}

// replace deletes the store and restores it. Its new events take all positions that the backup lacks.
func (r *trial) replace() {
	r.drop()
	r.restoreAs(r.a)
	r.write(r.a, "cy", "cy", "cy", "cy")
}

// fill limits the store's size, and appends until the store refuses.
func (r *trial) fill(store string) {
	r.operate("store", "update", store, "--max-bytes", "100KB")
	r.until(store+" is full", func() error {
		padding := make([]byte, 10<<10)
		rand.Read(padding)
		events := []api.NewEvent{{Type: "Noted", Data: fmt.Appendf(nil, `"fill-%d"`, len(r.ledger))}}
		events[0].Metadata = fmt.Appendf(nil, `{"padding":"%x"}`, padding)
		_, err := r.cl.Store(store).Append(e2e.Patiently(r.T), "eve", events, client.Any)
		if errors.Is(err, api.ErrStoreFull) {
			return nil
		}
		r.must(err)
		r.ledger[fact{store, dataOf(events[0].Data)}] = &ledgerEntry{stream: "eve", recent: true}
		return errors.New("it takes appends")
	})
	r.shut(store)
}

// loseNode kills the only node of the store.
func (r *trial) loseNode() {
	r.c.Node("n3").Kill()
	r.down = true
	r.shut(r.a)
}

func (r *trial) regainNode() {
	r.c.Node("n3").Start()
	r.c.WaitReady()
	r.down, r.stores = false, append(r.stores, r.a)
}

// leaveNodeBehind stops n1 once it has all events, and then writes one that it lacks.
func (r *trial) leaveNodeBehind() {
	n1 := client.New(r.c.Nodes[0].Connect())
	defer n1.Conn().Close()
	for _, store := range r.stores {
		existing := r.ledger.existing(store)
		r.until("n1 has all events of "+store, func() error {
			info, err := n1.Store(store).LocalInfo(e2e.Patiently(r.T))
			if err == nil && int(info.LastPosition) != len(existing) {
				err = fmt.Errorf("it has %d", info.LastPosition)
			}
			return err
		})
	}
	r.backedUp = r.ledger.existing(r.a)
	r.c.Nodes[0].Stop()
	r.write(r.a, "dan")
}

// recoverFromIt loses the other nodes, and writes until the store is at its former position.
func (r *trial) recoverFromIt() {
	lost := len(r.ledger.existing(r.a)) - len(r.backedUp)
	r.c.KillAll()
	r.operate("recover", "--data", r.c.Nodes[0].Data, "--lost", "n2,n3", "--accept-loss")
	r.c.Nodes[0].Start()
	r.c.WaitReady()
	r.ledger.change(r.a, fateLost, fateExists)
	r.ledger.restore(r.a, r.backedUp)
	r.write(r.a, slices.Repeat([]string{"cy"}, lost)...)
}

// asPostgres runs statements that need the trial's database to be idle, and connects to it again.
func (r *trial) asPostgres(statements ...string) {
	r.db.Close(r.Context())
	superuser := viewShop{T: r.T, url: r.pg.URL}
	for _, sql := range statements {
		superuser.sql(fmt.Sprintf(sql, r.name))
	}
	r.db = r.connect("")
}

// backUpDestinations copies every destination, and sets yesterday.
func (r *trial) backUpDestinations() {
	r.stopAll()
	r.asPostgres("create database %[1]s_old template %[1]s owner %[1]s")
	old := r.TempDir()
	r.hub.Stop()
	r.must(os.CopyFS(old, os.DirFS(r.hub.Opts.StoreDir)))
	r.restartJetStream()
	models := map[*model]modelState{}
	for _, f := range r.followers {
		if f.model != nil {
			models[f.model] = f.model.backup()
		}
	}
	r.startAll()
	r.yesterday = func() {
		r.signalSQL(syscall.SIGSTOP) // a view that finds no database of its name exits, and says so
		r.asPostgres("drop database %s with (force)", "alter database %[1]s_old rename to %[1]s")
		r.signalSQL(syscall.SIGCONT)
		r.hub.Stop()
		r.hub.Opts.StoreDir = old
		r.restartJetStream()
		for m, state := range models {
			m.change(func() error { m.modelState = state; return nil })
		}
	}
}

func (r *trial) signalSQL(s syscall.Signal) {
	for _, f := range r.followers {
		for i := 0; f.kind&sqlViews != 0 && i < len(f.processes); i++ {
			f.processes[i].(command).Signal(s)
		}
	}
}

func (r *trial) restartJetStream() {
	url := r.url
	r.js.Conn().Close()
	r.use(r.hub.Start().URL())
	r.url = url
}

// The remedies, which an operator applies while the follower is stopped.

func startAgain(*follower) {}

func deleteStream(f *follower) { f.must(f.js.DeleteStream(f.Context(), f.name)) }

// startOver also empties the destination, since a new subscription is not told of earlier erasures.
func startOver(f *follower) {
	f.model.change(func() error { clear(f.model.rows); return nil })
	subscribeAgain(f)
}

func subscribeAgain(f *follower) {
	if api.IsPattern(f.stores) {
		f.operate("follower", "delete", f.name)
	} else {
		f.operate("subscription", "delete", f.stores, f.name)
	}
}
