package backups

import (
	"bytes"
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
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

// site is a cluster, and a folder for its backups.
type site struct {
	Writer
	t   *testing.T
	dir string

	reported []string // names of stores
}

func newSite(t *testing.T, stores ...string) *site {
	return &site{
		Writer{Client: quoratetest.Start(t, quoratetest.WithStores(stores...)), Timeout: time.Minute, Warn: t.Logf},
		t, t.TempDir(), nil,
	}
}

func noise(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}

// pageful is the size of an event that needs a page of its own.
const pageful = 330 << 10

func (s *site) add(store string, n, size int) {
	for range n {
		must(s.Client.Store(store).Append(s.t.Context(), "x",
			[]api.NewEvent{{Type: "T", DataBase64: noise(size)}}, client.Any))
	}
}

func (s *site) all(ctx context.Context, run Run) (all []*Written, err error) {
	run.Dir, run.Done = s.dir, func(_ string, w *Written, _ error) {
		if w != nil {
			all = append(all, w)
		}
	}
	run.Report = func(store string, _ *client.BackupFile) bool {
		s.reported = append(s.reported, store)
		return true
	}
	_, err = s.All(ctx, run)
	return all, err
}

func (s *site) open(paths ...string) (*client.Backup, error) {
	var r Reader
	s.t.Cleanup(r.Close)
	chain, err := r.Named(s.t.Context(), paths...)
	if err != nil {
		return nil, err
	}
	return chain.Open()
}

// wantHeld compares a summary with that of a new full backup.
func (s *site) wantHeld(store string, got client.BackupSummary) {
	s.t.Helper()
	want := *must(s.Client.Store(store).Backup(s.t.Context(), new(bytes.Buffer), client.BackupOptions{}))
	want.Time = got.Time
	if got != want {
		s.t.Errorf("the files hold %+v, and store %s has %+v", got, store, want)
	}
}

func (s *site) register(store, stream string) {
	must(s.Client.Store(store).Append(s.t.Context(), stream, []api.NewEvent{{Type: "Registered"}}, client.Any))
}

func (s *site) erase(store, stream string) {
	must(s.Client.Store(store).EraseStream(s.t.Context(), stream, api.EraseRequest{}))
}
