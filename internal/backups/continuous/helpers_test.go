package continuous

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/backups/restore"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/quoratetest"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// site is a cluster and a bucket.
type site struct {
	Config
	t    *testing.T
	ctx  context.Context
	keys archive.PrivateKeys
}

func newSite(t *testing.T, stores ...string) *site {
	t.Parallel()
	return &site{t: t, ctx: t.Context(), Config: Config{
		Client: quoratetest.Start(t, quoratetest.WithStores(stores...)), Timeout: time.Minute,
		Bucket: bucket.Folder(t.TempDir()), Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Every: time.Second, FullEvery: 24 * time.Hour,
	}}
}

// start returns a process that does only what the test tells it to.
func (s *site) start() *Process {
	p := New(s.Config)
	p.log.patience = 1
	return p
}

// round runs rounds until the full backups that are due are recorded.
func (s *site) round(p *Process) {
	for again := true; again; again = p.wantsRound() {
		check(p.round(s.ctx, time.Time{}))
	}
}

// fulls gives each store that has changed a full backup.
func (s *site) fulls(p *Process) {
	s.round(p)
	p.FullEvery = -time.Second // the time of a pack may be some milliseconds after its point
	s.round(p)
	p.FullEvery = s.FullEvery
}

// upkeep prunes what a restore to the time does not need, without a margin.
func (s *site) upkeep(p *Process, horizon time.Time) {
	if !horizon.IsZero() {
		p.KeepFor, p.FullEvery = p.point.Sub(horizon), 0
	}
	p.beginUpkeep(s.ctx)
	check(p.work(s.ctx, nil, p.tasks.idle))
	p.KeepFor, p.FullEvery = s.KeepFor, s.FullEvery
}

func (s *site) add(store, stream, data string) {
	must(s.Client.Store(store).Append(s.ctx, stream, []api.NewEvent{{Type: "T", Data: fmt.Appendf(nil, "%q", data)}},
		client.Any))
}

func (s *site) open(at time.Time, stores ...string) (*restore.Source, error) {
	r := restore.Request{Reader: archive.Reader{Bucket: s.Bucket, Keys: s.keys}, Stores: stores, Config: true}
	if !at.IsZero() {
		r.Point = &rewind.Point{Time: at}
	}
	source, err := restore.Open(s.ctx, r)
	if err == nil {
		s.t.Cleanup(source.Close)
	}
	return source, err
}

// one returns the store as of the time, or its newest state.
func (s *site) one(store string, at time.Time) (*restore.Opened, error) {
	source, err := s.open(at, store)
	if err != nil {
		return nil, err
	}
	o, err := source.One(s.ctx)
	if err == nil {
		s.t.Cleanup(o.Close)
	}
	return o, err
}

// all restores every store through the client, or only checks them if that is nil.
func (s *site) all(into *client.Client) *restore.Result {
	c := restore.Cluster{
		Source: must(s.open(time.Time{}, "*")), Client: into, Timeout: time.Minute,
		Progress: func(*restore.Result) {}, Warn: s.t.Logf,
	}
	return must(c.Run(s.ctx))
}

// state is what two backups of one state have in common, however many deleted events either still has.
type state struct {
	position uint64
	events   api.History
	keys     string
	options  api.StoreOptions
}

func stateOf(b *client.Backup, keys client.BackupChain) state {
	st := state{position: b.Summary.Position, events: must(b.Files.HistoryAt(b.Summary.Position)),
		options: b.Header.Options}
	for k, err := range keys.Keys() {
		check(err)
		st.keys += fmt.Sprintf("%q=%q ", k.Key, k.Value)
	}
	return st
}

// direct returns the store's state from a backup that is taken now.
func (s *site) direct(store string) state {
	var file bytes.Buffer
	must(s.Client.Store(store).Backup(s.ctx, &file, client.BackupOptions{}))
	b := must(client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len())))
	return stateOf(b, b.Files)
}

// wantHeld compares the backup's newest state with the store's.
func (s *site) wantHeld(stores ...string) {
	s.t.Helper()
	for _, store := range stores {
		o, err := s.one(store, time.Time{})
		if err != nil {
			s.t.Fatalf("store %s: %v", store, err)
		}
		if got, want := stateOf(o.Backup, o.Backup.Files), s.direct(store); got != want {
			s.t.Fatalf("the backup has\n%+v, and store %s has\n%+v", got, store, want)
		}
	}
}

// objects returns all objects of the bucket, by name.
func (s *site) objects() map[string][]byte {
	all := map[string][]byte{}
	for o, err := range s.Bucket.List(s.ctx, "") {
		check(err)
		in := must(s.Bucket.Get(s.ctx, o.Name))
		all[o.Name] = must(io.ReadAll(in))
		in.Close()
	}
	return all
}

func (s *site) put(name string, data []byte) {
	check(s.Bucket.Put(s.ctx, name, io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))))
}
