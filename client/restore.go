package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// RestoreOptions configures a restore.
type RestoreOptions struct {
	Progress func(BackupProgress) // called as pages are acknowledged, and as they are read back
	NoVerify bool                 // do not read the events back before the restore ends

	// RestoredBefore is called if the store was already restored from this same backup, identified by its
	// SHA-256. Restore then does nothing, whatever has happened to the store since, and returns nil. So a
	// restore may be repeated if its final reply was lost.
	RestoredBefore func()

	// Erased are erasures to carry out in addition to those that the backup and the cluster know of.
	Erased []api.Erasure
	// LeftOut is called with a summary of all erasures, right before the restore ends.
	LeftOut func(LeftOut)

	// WholeCluster says that the cluster is restored from the backup's one, and has its records of erased stores. An
	// empty store that exists is then not recreated.
	WholeCluster bool
	// Restart names consumers of patterns that begin again at the first event, whatever the cluster knows of them.
	Restart []string

	// Subscriptions is called with the backup's subscriptions, apart from those that push. Consumers of patterns begin
	// again at the first event if the store has another name than the backup's, if it replaces a store that was erased,
	// or if they were retired. The others keep their positions.
	Subscriptions func(restarted, kept []string)
	// OptionDropped is called for each of the options "nodes", "replicas", "leaders" and "readers" that
	// the store was created without, because it does not fit the cluster.
	OptionDropped func(option string, why *api.Error)
	// IncarnationKept is called if the user may not recreate the empty store that has the backup's name. Clients of the
	// original store may then skip events without an error, or have to begin again.
	IncarnationKept func()
}

// Restore restores the backup into the store. The store must be empty, or is created with the options of the
// store that was backed up. After an interruption, call Restore again to resume. Before the restore ends, the
// events are read back and compared with the backup. Until then the store refuses other writes and reads with
// api.ErrRestoring.
//
// Events keep positions, versions, ids and times. Nothing is published as a live event. Streams that
// were erased since the backup are erased again, as far as the cluster knows of them.
func (c *Client) Restore(ctx context.Context, store string, b *Backup, o RestoreOptions) error {
	first, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	record, err := c.StoreRecord(first, store)
	if errors.Is(err, api.ErrConfigNotFound) {
		// Do not leave an empty store behind.
		if c.mayNot(first, api.Subject{Store: store, Class: api.ClassWrite, Verb: "restore"}) {
			err = api.ErrForbidden
		} else {
			err = c.createFor(first, &api.StoreRecord{Store: store, Options: b.Header.Options}, b, o)
		}
	} else if err == nil && !o.WholeCluster {
		err = c.renew(first, record, b, o)
	}
	if errors.Is(err, api.ErrForbidden) {
		return api.ErrForbidden.With("a restore needs the role admin of store %s, which must exist and be empty, "+
			"or the role provisioner as well, which creates it", store)
	}
	if err != nil {
		return err
	}
	r := &restorer{store: c.Store(store), backup: b, options: o}
	if err := r.run(ctx); err != nil {
		return fmt.Errorf("restore into %s: %w", store, err)
	}
	if err = c.Store(store).restartFollowers(ctx, b, r.restarted, o); err == nil {
		err = c.Store(store).registerFollowers(ctx, &b.Header)
	}
	if err != nil {
		return fmt.Errorf("store %s is restored, but its consumers may miss events or erasures; "+
			"repeat the restore to finish: %w", store, err)
	}
	return nil
}

// createFor creates the store such that readers of the original store can distinguish the two, and can resume
// at any position up to which both are equal. empty is the record of the empty store that it replaces, or has only
// the name and the options.
func (c *Client) createFor(ctx context.Context, empty *api.StoreRecord, b *Backup, o RestoreOptions) error {
	same, err := c.sameAs(ctx, empty, b)
	if err != nil {
		return err
	}
	put := api.ConfigPutRequest{Options: &empty.Options, SameAs: same}
	_, err = c.CreateStore(ctx, empty.Store, put)
	// Compat 0.4.0: its nodes do not know these fields.
	if errors.Is(err, api.ErrBadRequest) && unknownInSameAs.MatchString(err.Error()) {
		for i := range same {
			same[i].Cluster, same[i].Store = "", ""
		}
		_, err = c.CreateStore(ctx, empty.Store, put)
	}
	var why *api.Error
	if !errors.As(err, &why) || !errors.Is(why, api.ErrBadRequest) && !errors.Is(why, api.ErrUnknownNode) {
		return err
	}
	rest, dropped := withoutRefused(empty.Options, why)
	if rest == empty.Options {
		return err
	}
	empty.Options = rest
	if err = c.createFor(ctx, empty, b, o); err == nil && o.OptionDropped != nil {
		o.OptionDropped(dropped, why)
	}
	return err
}

var unknownInSameAs = regexp.MustCompile(`unknown field "(cluster|store)"`)

// withoutRefused clears the placement option that the cluster has refused. The backup may be another
// cluster's, or name a node that has left.
func withoutRefused(options api.StoreOptions, why *api.Error) (rest api.StoreOptions, dropped string) {
	dropped, _, _ = strings.Cut(strings.TrimPrefix(why.Description, "options."), ":")
	switch dropped {
	case "nodes":
		options.Nodes = ""
	case "replicas":
		options.Replicas = 0
	case "leaders":
		options.Leaders = ""
	default: // a release without reader nodes refuses the option "readers" with a different message
		options.Readers, dropped = "", "readers"
	}
	return options, dropped
}

// renew recreates an empty store, unless it was created for this backup. Otherwise a reader that remembers
// the store's incarnation, or the backup's, could mistake it for the restored store. renew first begins the
// restore, which proves that no client has written to the store and prevents later writes. If the user may
// restore but not create stores, the store is left as it is.
func (c *Client) renew(ctx context.Context, record *api.StoreRecord, b *Backup, o RestoreOptions) error {
	if n := len(record.SameAs); n > 0 && record.SameAs[n-1].Matches(b.origin()) {
		return nil
	}
	if c.mayNot(ctx, api.Subject{Store: api.ConfigStore, Class: api.ClassWrite, Verb: "delete", Name: record.Store}) {
		if o.IncarnationKept != nil && record.Store == b.Header.Store {
			o.IncarnationKept()
		}
		return nil
	}
	st := c.Store(record.Store)
	at, err := (&restorer{store: st, backup: b}).step(ctx, api.RestoreRequest{Step: api.RestoreBegin})
	if err != nil {
		return fmt.Errorf("restore into %s: %w", record.Store, err)
	}
	if at.Done || at.Position > 0 || at.Keys > 0 {
		return nil
	}
	version := int64(record.Version)
	_, err = c.DeleteStore(ctx, record.Store, api.ConfigDeleteRequest{ExpectedVersion: &version})
	if err != nil {
		return err
	}
	return c.createFor(ctx, record, b, o)
}

// origin identifies the store that was backed up, up to the backup's position.
func (b *Backup) origin() api.SameAs {
	h := &b.Header
	return api.SameAs{Incarnation: h.Incarnation, Position: b.Summary.Position, Cluster: h.Cluster, Store: h.Store}
}

// sameAs returns the history that the restored store will share with the stores that the backup comes from.
// It omits an incarnation number that a different store of this name has used, so that a client of that store
// is not mistaken for a client of the backup's store. An empty store of the backup's name is not a different store: it
// was created in this cluster to stand in for the backup's, and has had no events to read. A restored cluster does not
// know which of its reserved numbers the name has had, so it omits those of a backup with another name.
func (c *Client) sameAs(ctx context.Context, empty *api.StoreRecord, b *Backup) ([]api.SameAs, error) {
	store, same := empty.Store, append(slices.Clone(b.Header.SameAs), b.origin())
	same = same[max(0, len(same)-api.MaxSameAs):]
	who, err := c.identity(ctx)
	if err != nil || who.Cluster == b.Header.Cluster && store == b.Header.Store {
		return same, err
	}
	changes, err := c.changesOf(ctx, store)
	if err != nil && !errors.Is(err, api.ErrConfigNotFound) {
		return nil, err
	}
	isOwnPast := store == b.Header.Store && who.Origin == b.Header.Cluster
	var used []uint64
	for _, change := range changes {
		// A restore to an earlier point has recorded the backup's store as deleted, without nodes.
		if !isOwnPast || len(change.On) > 0 || change.Incarnation != b.Header.Incarnation {
			used = append(used, change.Incarnation)
		}
	}
	same = slices.DeleteFunc(same, func(s api.SameAs) bool {
		standIn := store == b.Header.Store && s.Incarnation == empty.Incarnation
		mayBeUsed := s.Incarnation <= who.Reserved && store != b.Header.Store
		return slices.Contains(used, s.Incarnation) && !standIn || mayBeUsed
	})
	if who.Cluster != b.Header.Cluster {
		same = same[max(0, len(same)+1-api.MaxSameAs):]
		same = slices.Insert(same, 0, incarnationLeap(slices.Max(append(used, b.Header.Incarnation))))
	}
	return same, nil
}

// changesOf returns the whole history of a store's record.
func (c *Client) changesOf(ctx context.Context, store string) (all []api.ConfigEvent, _ error) {
	for q := (api.ConfigHistoryRequest{Limit: defaultPageSize}); ; {
		page, err := c.StoreHistory(ctx, store, q)
		if err != nil {
			return nil, err
		}
		all = append(all, page.Changes...)
		if q.From = &page.Next; page.End {
			return all, nil
		}
	}
}

// incarnationLeap returns an entry that claims no events, and only raises the new store's incarnation. Clusters do not
// know of each other, so without it, all that restore a backup would number their different stores alike. The leap is
// small enough for the result to fit 32 bits after a thousand moves.
func incarnationLeap(from uint64) api.SameAs {
	const least, most = 1 << 10, 1 << 21
	return api.SameAs{Incarnation: from + least + rand.Uint64N(most-least)}
}

func (r *restorer) run(ctx context.Context) error {
	b, o := r.backup, r.options
	at, err := r.step(ctx, api.RestoreRequest{Step: api.RestoreBegin})
	if err != nil {
		return err
	}
	if at.Done {
		if o.RestoredBefore != nil {
			o.RestoredBefore()
		}
		return nil
	}
	r.at = *at
	next, stop := iter.Pull2(b.pages)
	defer stop()
	r.next = next
	if err := r.send(ctx, frameEvents); err != nil {
		return err
	}
	// The backup's key pages mark events as deleted, and the nodes may then free those events at any time. So
	// verify the events before sending the key pages.
	if !o.NoVerify && r.at.Keys == 0 {
		if err := r.verify(ctx); err != nil {
			return err
		}
	}
	if err := r.send(ctx, frameKeys); err != nil {
		return err
	}
	if err := r.leaveOut(ctx); err != nil {
		return err
	}
	return r.end(ctx)
}

// end also restarts the consumers that the backup names, if they lack its events. If that cannot be done now,
// Store.restartConsumers does it a moment later.
func (r *restorer) end(ctx context.Context) error {
	sum := &r.backup.Summary
	q := api.RestoreRequest{
		Step: api.RestoreEnd, Events: sum.Events, Keys: sum.Keys,
		EventsDigest: sum.EventsDigest, KeysDigest: sum.KeysDigest,
		Restart: r.store.toRestart(ctx, &r.backup.Header, r.options),
	}
	_, err := r.step(ctx, q)
	// Compat 0.4.0: its nodes do not know the field.
	if q.Restart != nil && (errors.Is(err, api.ErrFeature) || errors.Is(err, api.ErrBadRequest)) {
		q.Restart = nil
		_, err = r.step(ctx, q)
	}
	r.restarted = q.Restart
	return err
}

// restorer sends pages in order, several at a time. After a failure it asks for the progress of the restore,
// and resumes from there.
type restorer struct {
	store     *Store
	backup    *Backup
	options   RestoreOptions
	at        api.RestoreResponse // the progress acknowledged so far
	restarted []string            // see api.RestoreRequest.Restart

	next  func() (backupPage, error, bool)
	read  *backupPage  // a page that was read from the file but not queued, because it is of the next kind
	queue []backupPage // read and not acknowledged yet
}

// restoreWindow is how many pages are under way at once: one is being written, one is in the log,
// others arrive.
const restoreWindow = 5

func (r *restorer) step(ctx context.Context, q api.RestoreRequest) (*api.RestoreResponse, error) {
	q.Restore = r.backup.SHA256
	asked := request{subject: r.store.client.subjects.Write(r.store.name, "restore", ""), body: q}
	if q.Restart != nil {
		asked.final = api.ErrFeature
	}
	return ask[api.RestoreResponse](ctx, r.store, asked)
}

// fill reads pages of the kind until the queue is full. It skips pages that the store already has.
func (r *restorer) fill(kind byte) error {
	for len(r.queue) < restoreWindow {
		if r.read == nil {
			page, err, ok := r.next()
			if err != nil {
				return err
			}
			if !ok {
				return nil
			}
			r.read = &page
		}
		if r.read.kind != kind {
			return nil
		}
		if !r.has(r.read) {
			r.queue = append(r.queue, *r.read)
		}
		r.read = nil
	}
	return nil
}

func (r *restorer) has(p *backupPage) bool {
	if p.kind == frameKeys {
		return p.last <= r.at.Keys
	}
	return p.last <= r.at.Position
}

// acknowledged drops the pages that the store has from the queue, and reports how many.
func (r *restorer) acknowledged(at *api.RestoreResponse) (n int) {
	r.at.Position, r.at.Keys = max(r.at.Position, at.Position), max(r.at.Keys, at.Keys)
	for n < len(r.queue) && r.has(&r.queue[n]) {
		n++
	}
	clear(r.queue[:n]) // frees their pages
	r.queue = r.queue[n:]
	if n > 0 {
		r.reportProgress(r.at.Position, false)
	}
	return n
}

func (r *restorer) reportProgress(events uint64, check bool) {
	if r.options.Progress != nil {
		r.options.Progress(BackupProgress{
			Events: events, Target: r.backup.Summary.Events, Keys: r.at.Keys, Check: check,
		})
	}
}

// send sends all pages of a kind.
func (r *restorer) send(ctx context.Context, kind byte) error {
	for pause := retryPause; ; {
		before := r.at
		err := r.stream(ctx, kind)
		if err == nil {
			return nil
		}
		if again, _ := retryable(err); !again && !errors.Is(err, errPageLost) {
			return err
		}
		if r.at.Position > before.Position || r.at.Keys > before.Keys {
			pause = retryPause
		}
		timer := time.NewTimer(pause)
		pause = min(2*pause, retryPauseMax)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("%w (last: %w); the restore is at position %d; run it again to resume",
				ctx.Err(), err, r.at.Position)
		}
		at, err := r.step(ctx, api.RestoreRequest{Step: api.RestoreBegin})
		if err != nil {
			return err
		}
		r.acknowledged(at)
	}
}

// errPageLost says that pages have to be sent again.
var errPageLost = errors.New("a page did not arrive")

// stream sends pages of the kind, pipelined on one connection, until all are acknowledged or something is lost.
func (r *restorer) stream(ctx context.Context, kind byte) error {
	nc := r.store.client.nc
	inbox := nc.NewInbox()
	replies, err := nc.SubscribeSync(inbox + ".*")
	if err != nil {
		return err
	}
	defer replies.Unsubscribe()
	subject := r.store.client.subjects.Write(r.store.name, "restore", "")
	step := map[byte]string{frameEvents: api.RestoreEvents, frameKeys: api.RestoreKeys}[kind]
	for sent := 0; ; {
		if err := r.fill(kind); err != nil {
			return err
		}
		if len(r.queue) == 0 {
			return nil
		}
		for ; sent < len(r.queue); sent++ {
			p := &r.queue[sent]
			raw, err := api.Marshal(api.RestoreRequest{Restore: r.backup.SHA256, Step: step, Page: p.data})
			if err != nil {
				return err
			}
			if err := nc.PublishRequest(subject, inbox+"."+strconv.FormatUint(p.last, 10), raw); err != nil {
				return err
			}
		}
		at, err := r.reply(ctx, replies, kind)
		if err != nil {
			return err
		}
		sent -= r.acknowledged(at)
	}
}

func (r *restorer) reply(ctx context.Context, replies *nats.Subscription, kind byte) (*api.RestoreResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, r.store.client.try)
	defer cancel()
	m, err := replies.NextMsgWithContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errPageLost, err)
	}
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		return nil, nats.ErrNoResponders
	}
	var res api.RestoreResponse
	if err := json.Unmarshal(m.Data, &res); err != nil {
		return nil, fmt.Errorf("the reply is not understood: %w", err)
	}
	if res.Error != nil {
		return nil, res.Error
	}
	wanted, _ := strconv.ParseUint(m.Subject[strings.LastIndexByte(m.Subject, '.')+1:], 10, 64)
	there := res.Position
	if kind == frameKeys {
		there = res.Keys
	}
	if there < wanted {
		return nil, errPageLost // an earlier page was lost, so the store has ignored this one
	}
	return &res, nil
}

// verify reads the events back and compares them with the backup.
func (r *restorer) verify(ctx context.Context) error {
	want := &r.backup.Summary
	var got BackupSummary
	var digests api.Digester
	if want.Events > 0 {
		err := r.store.backupPages(ctx, 0, want.Position, func(res *api.BackupResponse) error {
			if res.Events == 0 {
				return nil
			}
			_, err := got.addEvents(&digests, res.Page)
			r.reportProgress(got.Events, true)
			return err
		})
		if err != nil {
			return fmt.Errorf("read the events again: %w", err)
		}
	}
	if got.Events != want.Events || got.Position != want.Position || got.EventsDigest != want.EventsDigest {
		return fmt.Errorf("the store has %d events up to position %d with the digest %x, "+
			"the backup has %d up to %d with %x; delete the store and restore again",
			got.Events, got.Position, got.EventsDigest, want.Events, want.Position, want.EventsDigest)
	}
	return nil
}
