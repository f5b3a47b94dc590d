package client_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// backedUp is a fake node that is being backed up. It has events, and key sets that it returns one after the
// other.
type backedUp struct {
	t *testing.T

	mu     sync.Mutex // guards what follows
	events []api.BackupEvent
	sets   []func() (keys string, position, applied uint64)
	asked  int // number of requests for key sets
	at     uint64
	key    string // the key in each set; "k" if empty
}

func (n *backedUp) answer(_ *nats.Conn, m *nats.Msg) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch verb := m.Subject[strings.LastIndex(m.Subject, ".read.")+len(".read."):]; verb {
	case "get.s":
		return reply(n.t, &api.ConfigGetResponse{StoreRecord: &api.StoreRecord{Store: "s", Incarnation: 1}})
	case "whoami":
		return reply(n.t, &api.WhoamiResponse{Cluster: "c"})
	case "erased":
		return reply(n.t, &api.ErasedResponse{Incarnation: 1})
	case "backup":
		var r api.BackupRequest
		if err := api.Unmarshal(m.Data, &r); err != nil {
			n.t.Error(err)
		}
		last := uint64(len(n.events))
		var page api.BackupEvents
		for i := r.After; i < last && (r.UpTo == 0 || i < r.UpTo); i++ {
			page.Add(&n.events[i])
		}
		return reply(n.t, &api.BackupResponse{
			Incarnation: 1, Page: page.Encode(), Events: page.Count(), Next: r.After + uint64(page.Count()),
			End: true, LastPosition: last, Applied: n.at,
		})
	case "subscriptions":
		return reply(n.t, new(api.SubscriptionsResponse))
	case "backup_keys":
		set := n.sets[min(n.asked, len(n.sets)-1)]
		n.asked++
		value, position, applied := set()
		var page api.BackupKeys
		page.Add([]byte(cmp.Or(n.key, "k")), []byte(value))
		return reply(n.t, &api.BackupKeysResponse{
			Incarnation: 1, Pages: 1, Page: page.Encode(), Keys: 1, Position: position, Applied: applied,
		})
	}
	n.t.Errorf("a request to %s", m.Subject)
	return nil
}

// append appends an event and returns its position.
func (n *backedUp) append(body string) uint64 {
	n.at++
	n.events = append(n.events, api.BackupEvent{
		Position: uint64(len(n.events) + 1), Stream: "a", Version: uint64(len(n.events)), Body: []byte(body),
	})
	return uint64(len(n.events))
}

// TestBackupIsOneState: a backup never contains keys that are older than its events.
func TestBackupIsOneState(t *testing.T) {
	const whole, scavenged = "\x00whole", "\x04stub"
	for _, row := range []struct {
		name string
		sets func(n *backedUp) []func() (string, uint64, uint64)
		want string // the key's value; empty if the backup fails
		keys int    // number of key sets requested
	}{
		{"nothing happens", func(n *backedUp) []func() (string, uint64, uint64) {
			return []func() (string, uint64, uint64){func() (string, uint64, uint64) { return "first", 2, n.at }}
		}, "first", 1},
		{"events came before the keys", func(n *backedUp) []func() (string, uint64, uint64) {
			return []func() (string, uint64, uint64){func() (string, uint64, uint64) {
				return "first", n.append(whole), n.at
			}}
		}, "first", 1},
		{"and were scavenged after them", func(n *backedUp) []func() (string, uint64, uint64) {
			return []func() (string, uint64, uint64){
				func() (string, uint64, uint64) {
					position, applied := n.append(whole), n.at
					n.events[position-1].Body = []byte(scavenged)
					n.at++ // the delete advances the applied index
					return "first", position, applied
				},
				func() (string, uint64, uint64) { return "second", 3, n.at },
			}
		}, "second", 2},
		{"and were scavenged before them", func(n *backedUp) []func() (string, uint64, uint64) {
			return []func() (string, uint64, uint64){func() (string, uint64, uint64) {
				return "first", n.append(scavenged), n.at
			}}
		}, "first", 1},
		{"the keys are of a node that is behind", func(n *backedUp) []func() (string, uint64, uint64) {
			n.events[1].Body = []byte(whole)
			return []func() (string, uint64, uint64){
				func() (string, uint64, uint64) { return "first", 1, n.at - 1 },
				func() (string, uint64, uint64) { return "second", 2, n.at },
			}
		}, "second", 2},
		{"it never ends", func(n *backedUp) []func() (string, uint64, uint64) {
			return []func() (string, uint64, uint64){func() (string, uint64, uint64) {
				position, applied := n.append(scavenged), n.at
				n.at++
				return "more", position, applied
			}}
		}, "", 10},
	} {
		t.Run(row.name, func(t *testing.T) {
			n := &backedUp{t: t}
			n.append(whole)
			n.append(scavenged) // an event that was deleted long before the backup
			n.sets = row.sets(n)
			cl := answered(t, "backed-up-"+fmt.Sprint(len(row.name)), n.answer)
			var file bytes.Buffer
			sum, err := cl.Store("s").Backup(ctxFor(t), &file, client.BackupOptions{})
			n.mu.Lock()
			defer n.mu.Unlock()
			if n.asked != row.keys {
				t.Errorf("%d sets of keys were asked for, want %d", n.asked, row.keys)
			}
			if row.want == "" {
				if err == nil || !strings.Contains(err.Error(), "10 times in a row") {
					t.Errorf("got %v", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			var d api.Digester
			if want := d.Key(api.Digest{},
				&api.BackupKey{Key: []byte("k"), Value: []byte(row.want)}); sum.KeysDigest != want || sum.Keys != 1 ||
				sum.Position != uint64(len(n.events)) {
				t.Errorf("got %+v, want the keys %q and %d events", sum, row.want, len(n.events))
			}
			if _, err := client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len())); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestBackupAfterLostEvents: a recovery may give a position to another event of the same store.
func TestBackupAfterLostEvents(t *testing.T) {
	n := &backedUp{t: t}
	n.sets = append(n.sets, func() (string, uint64, uint64) { return "", uint64(len(n.events)), n.at })
	st := answered(t, "lost-events", n.answer).Store("s")
	backUp := func(before client.BackupChain, times ...int64) (client.BackupChain, error) {
		n.mu.Lock()
		n.events = nil
		for i, at := range times {
			n.append("\x00")
			n.events[i].Time = at
		}
		n.mu.Unlock()
		var file bytes.Buffer
		if _, err := st.Backup(ctxFor(t), &file, client.BackupOptions{Continue: before}); err != nil {
			return nil, err
		}
		return client.ReadBackupFiles("f", bytes.NewReader(file.Bytes()), int64(file.Len()))
	}
	first, err := backUp(nil, 1, 2)
	if err != nil {
		t.Fatal(err)
	}
	for _, times := range [][]int64{{1}, {1, 3, 4}} {
		if _, err := backUp(first, times...); !errors.Is(err, client.ErrBackupDiverged) {
			t.Errorf("a part behind events of %v: %v", times, err)
		}
		later, err := backUp(nil, times...)
		if err != nil {
			t.Fatal(err)
		}
		b, err := append(first, later...).Open()
		if err == nil {
			_, err = b.Cut(3, later.Keys())
		}
		if !strings.Contains(fmt.Sprint(err), "does not have event 2") {
			t.Errorf("a full backup with events of %v: %v", times, err)
		}
	}
}

// A recovery may bring back deleted events, of which an interrupted backup has only stubs without data.
func TestAResumedBackupKeepsOnlyStubsOfEventsThatAreGone(t *testing.T) {
	for _, row := range []struct {
		first    byte // the stream's first version when the backup is resumed
		wantStub bool
	}{{0, false}, {1, false}, {2, true}} {
		n, first := &backedUp{t: t, key: "sa"}, byte(2)
		n.append("\x04stub")
		n.append("\x04stub")
		n.sets = append(n.sets, func() (string, uint64, uint64) { return string([]byte{0, first, 0, 0, 0}), 2, n.at })
		st := answered(t, fmt.Sprint("resumed-stubs-", row.first), n.answer).Store("s")
		file, err := os.Create(filepath.Join(t.TempDir(), "backup"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if _, err := st.ResumeBackup(ctxFor(t), file, client.BackupOptions{}); err != nil {
			t.Fatal(err)
		}
		n.mu.Lock()
		first, n.events[1].Body = row.first, []byte("\x00whole") // shows whether the event is fetched again
		n.mu.Unlock()
		if _, err := st.ResumeBackup(ctxFor(t), file, client.BackupOptions{}); err != nil {
			t.Fatal(err)
		}
		raw, _ := os.ReadFile(file.Name())
		b, err := client.OpenBackup(bytes.NewReader(raw), int64(len(raw)))
		if err != nil {
			t.Fatal(err)
		}
		for e, err := range b.Files.Events() {
			if err != nil || e.Position == 2 && e.Scavenged() != row.wantStub {
				t.Errorf("%+v: got %+v, %v", row, e, err)
			}
		}
	}
}
