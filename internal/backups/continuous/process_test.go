package continuous

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	mathrand "math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/backups/restore"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/test/testbucket"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/quoratetest"
)

// change makes a random change of the store. It may be refused, as for a stream that does not exist.
func (s *site) change(r *mathrand.Rand, store string) {
	st, stream := s.Client.Store(store), fmt.Sprint("s", r.IntN(6))
	switch r.IntN(12) {
	case 0, 1:
		st.PutSnapshot(s.ctx, stream, api.SnapshotPutRequest{Data: fmt.Append(nil, r.Int())})
	case 2:
		st.DeleteStream(s.ctx, stream, api.DeleteStreamRequest{})
	case 3:
		st.EraseStream(s.ctx, fmt.Sprint("s", r.IntN(2)), api.EraseRequest{})
	case 4:
		sub := st.Subscription(stream)
		if _, err := sub.Create(s.ctx, api.SubscriptionConfig{}); r.IntN(2) == 0 && err == nil {
			sub.Delete(s.ctx)
		}
	case 5:
		must(s.Client.CreateStore(s.ctx, store, api.ConfigPutRequest{Options: &api.StoreOptions{Description: stream}}))
	default:
		st.Append(s.ctx, stream, []api.NewEvent{{Type: "T"}, {Type: "U"}}, client.Any)
	}
}

// TestEveryPointIsRestored: through restarts, a second process, full backups and pruning, the newest state equals a
// direct backup, and each earlier round that is kept has its events and options.
func TestEveryPointIsRestored(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			stores := []string{"a", "b", "idle"}
			s, r := newSite(t, stores...), mathrand.New(mathrand.NewPCG(seed, 1))
			s.add("idle", "s", "once")
			type point struct {
				at     time.Time
				states []state
			}
			var kept []point
			processes := []*Process{s.start(), s.start()}
			for range 40 {
				for range r.IntN(5) {
					s.change(r, stores[r.IntN(2)])
				}
				i := r.IntN(1 + int(seed%2))
				if r.IntN(8) == 0 {
					processes[i] = s.start()
				}
				p := processes[i]
				if r.IntN(5) == 0 {
					s.fulls(p)
				}
				s.round(p)
				s.wantHeld(stores...)
				kept = append(kept, point{time.Now(), []state{s.direct("a"), s.direct("b"), s.direct("idle")}})
				if r.IntN(6) > 0 || len(kept) < 3 {
					continue
				}
				kept = kept[r.IntN(len(kept)-2):]
				s.upkeep(p, kept[0].at)
				if check(p.upkeep.err); seed%2 == 1 { // the other one has no margin, and may have lost objects
					s.round(processes[1-i])
					s.upkeep(processes[1-i], time.Time{})
					s.round(processes[1-i])
				}
				for _, then := range kept {
					for i, store := range stores {
						got, want := must(s.one(store, then.at)).Backup, then.states[i]
						if seed%2 == 1 { // the section that spans the point may be the other process's
							want.options = got.Header.Options
						}
						if got.Summary.Position != want.position || got.Header.Options != want.options {
							t.Fatalf("%s at %v: %+v and %+v, want %+v", store, then.at, got.Summary, got.Header, want)
						}
					}
				}
			}
		})
	}
}

func TestIdleStoresCostNoUpload(t *testing.T) {
	s := newSite(t, "a", "b")
	s.add("a", "s", "1")
	p := s.start()
	s.fulls(p)
	before := p.Status()
	s.fulls(p)
	if now := p.Status(); now.Uploads != before.Uploads || !now.RecoveryPoint.After(before.RecoveryPoint) ||
		!now.Ready {
		t.Errorf("after %+v comes %+v", before, now)
	}
	s.add("a", "s", "2")
	s.add("b", "s", "2")
	if s.round(p); p.Status().Uploads != before.Uploads+1 {
		t.Errorf("a round takes %d uploads", p.Status().Uploads-before.Uploads)
	}
}

func TestErasedDataLeaves(t *testing.T) {
	s := newSite(t, "stays", "goes", "deleted", "idle")
	secret := rand.Text() + rand.Text() // too short to be compressed
	has := func() (n int) {
		for _, data := range s.objects() {
			n += bytes.Count(data, []byte(secret))
		}
		return n
	}
	p := s.start()
	s.add("idle", "s", "1")
	for _, then := range []func(*Process){s.fulls, s.round} { // in full backups and in packs
		s.add("stays", "person", secret)
		s.add("goes", "s", secret)
		s.add("deleted", "person", secret)
		then(p)
	}
	before := time.Now()
	must(s.Client.Store("stays").EraseStream(s.ctx, "person", api.EraseRequest{}))
	must(s.Client.Store("deleted").EraseStream(s.ctx, "person", api.EraseRequest{}))
	must(s.Client.EraseStore(s.ctx, "goes", api.StoreEraseRequest{}))
	must(s.Client.DeleteStore(s.ctx, "deleted", api.ConfigDeleteRequest{}))
	s.round(p)
	if _, err := s.one("goes", before); err == nil || !strings.Contains(err.Error(), "was erased") {
		t.Errorf("an erased store, before its erasure: %v", err)
	}
	if o := must(s.one("stays", before)); len(o.Erased) != 1 {
		t.Errorf("a restore to before the erasure leaves out %v", o.Erased)
	}
	if o := must(s.one("deleted", before)); len(o.Erased)+len(o.Warnings) != 1 {
		t.Errorf("the last erasure of a deleted store: %v, %v", o.Erased, o.Warnings)
	}
	s.fulls(p)
	if s.upkeep(p, before); has() == 0 {
		t.Fatal("nothing is left to restore the time before the erasures")
	}
	s.round(p)
	if s.upkeep(p, p.point.Add(-time.Microsecond)); has() > 0 {
		t.Errorf("the bucket has erased data, in some of %v", slices.Sorted(maps.Keys(s.objects())))
	}
	s.wantHeld("stays", "idle")
}

// TestDamageIsNamed loses, truncates and flips each object. The restore either has every store, or names the object and
// each store that it lacks or has too little of.
func TestDamageIsNamed(t *testing.T) {
	stores := []string{"a", "b", "c"}
	s := newSite(t, append(stores, "erased")...)
	p := s.start()
	for i := range 7 {
		s.add(stores[i%3], "s", "x")
		s.add(stores[i%2], "s", "y")
		if i == 4 {
			must(s.Client.EraseStore(s.ctx, "erased", api.StoreEraseRequest{}))
		}
		if s.round(p); i == 1 {
			s.fulls(p)
		}
	}
	objects, whole := s.objects(), s.all(nil)
	newest, mattered := p.log.last.Name, 0
	for name, data := range objects {
		for how, spoil := range map[string]func(){
			"lost":      func() { check(s.Bucket.Delete(s.ctx, []string{name})) },
			"truncated": func() { s.put(name, data[:len(data)-3]) },
			"flipped":   func() { s.put(name, slices.Concat(data[:120], []byte{^data[120]}, data[121:])) },
		} {
			spoil()
			r := s.all(nil)
			i := slices.IndexFunc(r.Damage, func(d restore.Damage) bool { return d.Object == name })
			short := slices.Collect(maps.Keys(r.Behind))
			for _, f := range r.Failed {
				short = append(short, f.Store)
			}
			slices.Sort(short)
			switch {
			case !slices.Equal(r.LeftOut, whole.LeftOut):
				t.Errorf("%s is %s, and %v are left out", name, how, r.LeftOut)
			case r.Events == whole.Events && len(short) == 0:
			case name == newest && (how == "lost" || i >= 0 && r.Damage[i].Unknown):
				if !r.RecoveryPoint.Before(whole.RecoveryPoint) {
					t.Errorf("the newest pack is %s, and the recovery point stays", how)
				}
			case i < 0 || r.Err() == nil || len(short) == 0 || !slices.Equal(r.Damage[i].Stores, short):
				t.Errorf("%s is %s: %+v", name, how, r)
			default:
				mattered++
				if _, err := s.one(short[0], time.Time{}); err == nil || !strings.Contains(err.Error(), name) {
					t.Errorf("%s is %s, and the restore of %s alone says %v", name, how, short[0], err)
				}
			}
			s.put(name, data)
		}
	}
	if mattered < 15 {
		t.Errorf("only %d cases have cost anything", mattered)
	}
}

// TestLostObjectsAreReplaced loses or truncates each object in turn, while the process runs or before it restarts.
func TestLostObjectsAreReplaced(t *testing.T) {
	for how := range 4 {
		t.Run(fmt.Sprint(how), func(t *testing.T) {
			s := newSite(t, "a", "b")
			for i, objects := 0, 1; i < objects; i++ {
				s.Bucket = bucket.Folder(t.TempDir())
				p := s.start()
				s.fulls(p)
				for _, store := range []string{"b", "a", "b"} {
					s.add(store, "s", "1")
					if s.round(p); store == "a" {
						p = s.start() // so a catalogue follows packs that are needed
						s.round(p)
					}
				}
				all := s.objects()
				name := slices.Sorted(maps.Keys(all))[i]
				if objects = len(all); how&1 == 0 {
					check(s.Bucket.Delete(s.ctx, []string{name}))
				} else {
					s.put(name, all[name][:len(all[name])/2])
				}
				if how&2 > 0 {
					p = s.start()
				}
				s.round(p)
				s.upkeep(p, time.Time{})
				s.round(p)
				s.wantHeld("a", "b")
				if r := s.all(nil); r.Err() != nil {
					t.Errorf("without %s: %+v", name, r)
				}
			}
		})
	}
}

func TestPruningKeepsLinks(t *testing.T) {
	s := newSite(t, "a")
	check(os.Symlink(t.TempDir(), filepath.Join(s.Bucket.String(), archive.LogFolder)))
	p := s.start()
	for range 2 {
		s.add("a", "s", "1")
		s.fulls(p)
		s.round(p)
	}
	before := len(s.objects())
	if s.upkeep(p, p.point.Add(-time.Microsecond)); len(s.objects()) >= before {
		t.Error("nothing is pruned")
	}
	s.wantHeld("a")
}

func TestAProcessThatStopsRunsALastRound(t *testing.T) {
	s := newSite(t, "a")
	s.Every = time.Hour
	ctx, stop := context.WithCancel(s.ctx)
	p, ended := New(s.Config), make(chan error)
	go func() { ended <- p.Follow(ctx) }()
	check(watch.Poll(ctx, time.Millisecond, func() bool { return p.Status().Ready }))
	s.add("a", "s", "1")
	stop()
	check(<-ended)
	s.wantHeld("a")
	s.Client.Conn().Close()
	if err := New(s.Config).Follow(s.ctx); err == nil {
		t.Errorf("without a connection: %v", err)
	}
}

// refusing is a bucket that takes no full backups.
type refusing struct{ bucket.Bucket }

func (b refusing) Put(ctx context.Context, name string, data *io.SectionReader) error {
	if _, isFull := archive.ParseFull(name); isFull {
		return errors.New("refused")
	}
	return b.Bucket.Put(ctx, name, data)
}

func TestAStoreWithoutItsFullBackupStaysBehind(t *testing.T) {
	s := newSite(t, "a", "deleted")
	s.add("a", "s", "1")
	s.add("deleted", "s", "1")
	p := s.start()
	s.fulls(p)
	must(s.Client.DeleteStore(s.ctx, "deleted", api.ConfigDeleteRequest{}))
	s.round(p)
	for _, l := range p.catalogue.Lives {
		check(s.Bucket.Delete(s.ctx, []string{l.Base.Object}))
	}
	s.Bucket = refusing{s.Bucket}
	p.Bucket = s.Bucket
	if s.upkeep(p, time.Time{}); p.Status().LostObjects != 2 {
		t.Errorf("%+v", p.Status())
	}
	s.round(p)
	p = s.start()
	if s.round(p); p.Status().Behind != 1 || p.Status().Ready {
		t.Errorf("after a restart: %+v", p.Status())
	}
	if err := p.finish(s.ctx); err == nil || !strings.Contains(err.Error(), "1 store is behind") {
		t.Errorf("its last round gives %v", err)
	}
}

func TestLostObjectsHideNoErasureOrUser(t *testing.T) {
	s := newSite(t, "a")
	s.add("a", "person", "1")
	must(s.Client.PutUser(s.ctx, "gone", api.UserPutRequest{Certificates: []string{"gone"}}))
	s.round(s.start())
	must(s.Client.DeleteUser(s.ctx, "gone", api.UserDeleteRequest{}))
	p := s.start()
	s.round(p)
	lose := func(e archive.Entry) { check(s.Bucket.Delete(s.ctx, []string{e.Name})) }
	first := slices.IndexFunc(p.log.written, func(e archive.Entry) bool { return e.Writer == p.log.writer })
	lose(p.log.written[first])
	if users := must(s.open(time.Time{}, "*")).Config.Users; len(users) > 0 {
		t.Errorf("without a process's first catalogue: %v", users)
	}
	then := p.point
	must(s.Client.Store("a").EraseStream(s.ctx, "person", api.EraseRequest{}))
	for range 2 {
		s.add("a", "s", "1")
		s.round(p)
		lose(p.log.last)
	}
	must(s.Client.DeleteStore(s.ctx, "a", api.ConfigDeleteRequest{}))
	s.round(p)
	s.round(s.start())
	o := must(must(s.open(then, "a")).Stores[0].Open(s.ctx))
	defer o.Close()
	if len(o.Erased) != 1 {
		t.Errorf("without two packs: %+v", o)
	}
}

func TestADeletedStoreIsExactUntilItsLastRound(t *testing.T) {
	s := newSite(t, "a")
	p := s.start()
	s.add("a", "s", "1")
	s.round(p)
	idle := time.Now().Truncate(time.Microsecond)
	s.round(p)
	must(s.Client.DeleteStore(s.ctx, "a", api.ConfigDeleteRequest{}))
	s.round(p)
	if o := must(s.one("a", idle)); !o.Covered.Equal(idle) || !o.Rewound.Before.Equal(idle) {
		t.Errorf("at %v: %v, %+v", idle, o.Covered, o.Rewound)
	}
}

func TestAFailingBucketLosesNothing(t *testing.T) {
	s, service := newSite(t, "a"), testbucket.Start(t)
	s.Bucket = must(bucket.S3Config{URL: "s3://" + testbucket.Name + "/prod", Getenv: service.Getenv}.Open())
	s.Every, s.Expect = 20*time.Millisecond, new(time.Second)
	p, ended := New(s.Config), make(chan error)
	go func() { ended <- p.Follow(s.ctx) }()
	t.Cleanup(func() { check(<-ended) })
	wantAlert := func(text string) {
		t.Helper()
		testcluster.Eventually(t, "the alert says "+text, func() error {
			alerts := must(s.Client.Alerts(s.ctx)).Alerts
			if text == "" && len(alerts) == 0 || text != "" && len(alerts) == 1 &&
				strings.Contains(alerts[0].Text, text) {
				return nil
			}
			return fmt.Errorf("%+v", alerts)
		})
	}
	for _, row := range []struct {
		fault testbucket.Fault
		says  string
	}{
		{testbucket.Refusing(http.MethodPut, 403, "QuotaExceeded"), "the bucket is full"},
		{testbucket.LosingReplies, "write s3://backups/prod/"},
	} {
		service.Fail(row.fault)
		s.add("a", "s", "x")
		wantAlert(row.says)
		if status := p.Status(); status.Ready || !strings.Contains(status.Reason, row.says) {
			t.Errorf("%+v", status)
		}
		s.add("a", "s", "y")
		written := time.Now()
		service.Fail(nil)
		testcluster.Eventually(t, "it catches up", func() error {
			if status := p.Status(); !status.Ready || status.RecoveryPoint.Before(written) {
				return fmt.Errorf("%+v", status)
			}
			return nil
		})
		s.wantHeld("a")
		wantAlert("")
	}
	if status := must(s.Client.BackupStatus(s.ctx, "a", api.ReadOptions{})); status.Continuous == "" {
		t.Errorf("the store does not show its backup: %+v", status)
	}
}

// newKeys makes the site encrypt to a new key, and decrypt with that alone.
func (s *site) newKeys() {
	id, file := must(age.GenerateHybridIdentity()), filepath.Join(s.t.TempDir(), "key")
	check(os.WriteFile(file, fmt.Appendf(nil, "\ufeff# a comment\r\n %s \r\n", id), 0o600))
	s.Keys = must(archive.ParsePublicKeys([]string{id.Recipient().String()}))
	s.keys = must(archive.ReadPrivateKeys([]string{file}))
}

func TestEncryption(t *testing.T) {
	s, secret := newSite(t, "a", "idle"), rand.Text()
	s.newKeys()
	s.add("idle", "s", secret)
	must(s.Client.PutUser(s.ctx, "user", api.UserPutRequest{Certificates: []string{secret}}))
	s.fulls(s.start())
	s.add("a", "s", secret)
	s.round(s.start())
	for name, data := range s.objects() {
		if bytes.Contains(data, []byte(secret)) {
			t.Errorf("%s is not encrypted", name)
		}
	}
	s.wantHeld("a", "idle")
	s.newKeys()
	if _, err := s.one("a", time.Time{}); err == nil || !strings.Contains(err.Error(), "--identity") {
		t.Errorf("with another key: %v", err)
	}
	s.round(s.start())
	s.wantHeld("a", "idle")
	s.Keys = archive.PublicKeys{}
	if err := s.start().Follow(s.ctx); !errors.As(err, new(Refusal)) {
		t.Errorf("without a key: %v", err)
	}
}

func TestEncryptingAClearBackupWarns(t *testing.T) {
	s, log := newSite(t, "a"), new(strings.Builder)
	s.round(s.start())
	s.newKeys()
	s.Log = slog.New(slog.NewTextHandler(log, nil))
	if s.round(s.start()); !strings.Contains(log.String(), "stay in clear") {
		t.Errorf("it says: %s", log)
	}
}

func TestAnUnmountedFolderTakesNothing(t *testing.T) {
	s := newSite(t, "a")
	dir, away, p := s.Bucket.String(), filepath.Join(t.TempDir(), "away"), s.start()
	s.round(p)
	check(errors.Join(os.Rename(dir, away), os.Mkdir(dir, 0o700)))
	s.add("a", "s", "meanwhile")
	if err := p.round(s.ctx, time.Time{}); err == nil || !strings.Contains(err.Error(), "mount its disk") {
		t.Errorf("a round without the disk: %v", err)
	}
	check(errors.Join(os.Remove(dir), os.Rename(away, dir)))
	s.round(p)
	s.wantHeld("a")
}

func TestAnotherClusterIsRefused(t *testing.T) {
	s := newSite(t, "a")
	check(s.start().Once(s.ctx))
	before := s.objects()
	s.Client = quoratetest.Start(t, quoratetest.WithStores("a"))
	if err := s.start().Follow(s.ctx); !errors.As(err, new(Refusal)) || len(s.objects()) != len(before) {
		t.Error(err)
	}
}

func TestTwoClustersThatBeginAtOnceAreNotMixed(t *testing.T) {
	s := newSite(t, "a")
	other := *s
	other.Client = quoratetest.Start(t, quoratetest.WithStores("a"))
	p, q := s.start(), other.start()
	check(q.look(s.ctx))
	check(q.work(s.ctx, nil, q.tasks.idle))
	s.add("a", "s", "mine")
	s.round(p)
	q.log.newest = p.log.newest
	check(q.publish(s.ctx))
	other.add("a", "s", "theirs")
	other.round(q)
	must(s.Client.CreateStore(s.ctx, "b", api.ConfigPutRequest{}))
	p.log.newest = q.log.newest
	s.round(p)
	s.wantHeld("a")
	if s.upkeep(p, time.Time{}); !errors.As(p.upkeep.err, new(Refusal)) {
		t.Errorf("the upkeep gives %v", p.upkeep.err)
	}
}

func TestAFullBackupThatOverlapsAnErasureIsReplaced(t *testing.T) {
	s := newSite(t, "a")
	s.add("a", "person", "1")
	p := s.start()
	s.round(p)
	for _, st := range p.stores {
		run := p.backUp(st)
		must(s.Client.Store("a").EraseStream(s.ctx, "person", api.EraseRequest{}))
		run(s.ctx)()
		if s.round(p); st.Base.Object == "" || st.Base.Since.IsZero() {
			t.Errorf("no full backup becomes due after %+v", st.Base)
		}
	}
}

func TestAnUnsureHeadHidesNoErasure(t *testing.T) {
	s := newSite(t, "a")
	s.add("a", "person", "1")
	p := s.start()
	s.round(p)
	must(s.Client.Store("a").EraseStream(s.ctx, "person", api.EraseRequest{}))
	for _, st := range p.stores {
		st.head.Unsure = true
		if p.catchUp(st)(s.ctx)(); len(st.Erasures) != 1 {
			t.Errorf("%+v", st.Life)
		}
	}
}

func TestALargeStoreBeginsWithAFullBackup(t *testing.T) {
	s := newSite(t, "large")
	for range smallStore/1000 + 1 {
		must(s.Client.Store("large").Append(s.ctx, "s", slices.Repeat([]api.NewEvent{{Type: "T"}}, 1000), client.Any))
	}
	p := s.start()
	check(p.round(s.ctx, time.Time{}))
	if r := s.all(nil); len(r.Failed) != 1 || p.Status().Behind != 1 {
		t.Errorf("before its full backup is recorded: %+v, %+v", r, p.Status())
	}
	s.round(p)
	if s.wantHeld("large"); p.stores[archive.Key{Store: "large", Incarnation: 1}].Base.Object == "" {
		t.Error("it is in a pack")
	}
}

// TestARestoreIsRepeatable: a second run changes nothing, and brings nothing back that was removed since the first.
func TestARestoreIsRepeatable(t *testing.T) {
	s := newSite(t, "a", "b", "c", "erased", "deleted")
	s.add("a", "s", "1")
	s.add("b", "s", "1")
	s.add("c", "person", "1")
	for _, user := range []string{"stays", "goes"} {
		must(s.Client.PutUser(s.ctx, user, api.UserPutRequest{Certificates: []string{user}}))
	}
	must(s.Client.SetCluster(s.ctx, api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertBackup: 7}}))
	must(s.Client.ReportFollower(s.ctx, "view",
		api.FollowerReport{Stores: "*", View: true, Dropped: true}))
	must(s.Client.EraseStore(s.ctx, "erased", api.StoreEraseRequest{}))
	must(s.Client.AckStoreErased(s.ctx, "erased", api.StoreErasedAckRequest{Follower: "view", Incarnation: 1}))
	check(s.start().Once(s.ctx))
	backedUp := time.Now()
	must(s.Client.DeleteStore(s.ctx, "deleted", api.ConfigDeleteRequest{}))
	check(s.start().Once(s.ctx))
	into := quoratetest.Start(t)
	if r := s.all(into); r.Restored != 3 || r.Users != 2 || len(r.LeftOut) != 2 || r.Err() != nil {
		t.Fatalf("%+v", r)
	}
	if proof := must(into.StoreErased(s.ctx, "erased", api.StoreErasedRequest{})); len(proof.Awaited) != 1 {
		t.Errorf("the view does not owe the erasure again: %+v", proof)
	}
	must(into.EraseStore(s.ctx, "deleted", api.StoreEraseRequest{Deleted: true}))
	must(into.EraseStore(s.ctx, "b", api.StoreEraseRequest{}))
	must(into.CreateStore(s.ctx, "b", api.ConfigPutRequest{}))
	must(into.Store("c").EraseStream(s.ctx, "person", api.EraseRequest{}))
	must(into.DeleteStore(s.ctx, "c", api.ConfigDeleteRequest{}))
	must(into.DeleteUser(s.ctx, "goes", api.UserDeleteRequest{}))
	must(into.DeleteFollower(s.ctx, "view", api.FollowerDeleteRequest{}))
	r := s.all(into)
	stores, users, followers := must(into.Stores(s.ctx)), must(into.Users(s.ctx)).Users, must(into.Followers(s.ctx))
	if r.Restored != 1 || r.Before != 1 || len(stores) != 2 || len(users) != 1 || len(followers) != 0 {
		t.Errorf("%+v: %v, %v, %v", r, stores, users, followers)
	}
	if got := must(into.Catalogue(s.ctx, api.CatalogueRequest{})).Settings.Thresholds; got[api.AlertBackup] != 7 {
		t.Errorf("the thresholds are %v", got)
	}
	byName := restore.Cluster{Source: must(s.open(time.Time{}, "c")), Client: into, Timeout: time.Minute,
		Progress: func(*restore.Result) {}, Warn: t.Logf}
	if r := must(byName.Run(s.ctx)); r.Restored != 1 ||
		len(must(into.Store("c").Erased(s.ctx, api.ErasedRequest{ListOnly: true})).Erasures) != 1 {
		t.Errorf("the stream that was erased here is back: %+v", r)
	}
	byName.Source = must(s.open(backedUp, "deleted"))
	if r := must(byName.Run(s.ctx)); r.Restored != 0 || r.Err() == nil {
		t.Errorf("the store that was erased here is back, or its restore succeeds: %+v", r)
	}
	var warnings string
	byName.Source, byName.Client = must(s.open(backedUp, "a")), quoratetest.Start(t)
	byName.Warn = func(format string, args ...any) { warnings += fmt.Sprintf(format, args...) }
	must(byName.Run(s.ctx))
	byName.Source.Catalogue.ByName()["a"][0].AddErasures([]api.Erasure{{Hash: api.StreamHash("s"), Time: time.Now()}})
	if must(byName.Run(s.ctx)); !strings.Contains(warnings, "erase them here too") {
		t.Errorf("after a further erasure in the old cluster: %s", warnings)
	}
	s.Bucket = bucket.Folder(t.TempDir())
	must(s.Client.CreateStore(s.ctx, "late", api.ConfigPutRequest{}))
	check(s.start().Once(s.ctx))
	again := quoratetest.Start(t)
	s.all(again)
	s.add("late", "s", "1")
	must(s.Client.CreateStore(s.ctx, "taken", api.ConfigPutRequest{}))
	must(again.CreateStore(s.ctx, "taken", api.ConfigPutRequest{}))
	check(s.start().Once(s.ctx))
	s.all(again) // fills the empty store
	if r := s.all(again); r.Before != 4 || len(r.Failed) != 1 || r.Failed[0].Store != "taken" {
		t.Errorf("after a store has grown, and another has got the name of one here: %+v", r)
	}
	inUse := restore.Cluster{Source: must(s.open(time.Time{}, "*")), Timeout: time.Minute}
	inUse.Client = quoratetest.Start(t, quoratetest.WithStores("other"))
	if _, err := inUse.Run(s.ctx); err == nil || !strings.Contains(err.Error(), "needs an empty") {
		t.Errorf("into a cluster that is in use: %v", err)
	}
	s.Client, s.Bucket = quoratetest.Start(t, quoratetest.WithStores("a")), bucket.Folder(t.TempDir())
	check(s.start().Once(s.ctx))
	inUse.Source, inUse.Client = must(s.open(time.Time{}, "*")), into
	if _, err := inUse.Run(s.ctx); err == nil || !strings.Contains(err.Error(), "of another cluster") {
		t.Errorf("into a cluster that was restored from a similar backup: %v", err)
	}
}
