package fsm

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/quorate/quorate/api"
)

// Durable subscriptions record the progress of a store's consumers. Only the leader knows which events are
// delivered and not yet acknowledged; the state holds what must survive a change of leader. The commands,
// each after an op byte:
//
//	create    op 1: name (text) · time (varint, Unix µs) · config (bytes, JSON as the leader encodes it)
//	delete    op 2: name
//	progress  op 3: name · id (uvarint) · time · floor (uvarint) · acked (positions) · attempts (uvarint) ·
//	          attempt… · parked (uvarint) · park…
//	replay    op 4: name · positions (none: all)
//	postpone  op 5: as progress, and then: postponed (uvarint) · (attempt · due (varint))…
//	update    op 6: name · changes (bytes, JSON of the request)
//	drop      op 7: as replay
//	view      op 8: name · time · position (uvarint) · parked (uvarint)
//	erased    op 9: name · up to (uvarint)
//	attempt   distance from the one before (uvarint) · number of failed deliveries (uvarint)
//	park      attempt · reason (text)
//
// and the keys:
//
//	u                     the last assigned id (uvarint)
//	u name                id · time of creation · config
//	w name                id · floor · events acknowledged so far · parked now · done (positions) ·
//	                      again (positions) · attempts (uvarint) · attempt…
//	p name 00 position    attempts (uvarint) · time (varint) · reason (text)
//
// Every new subscription gets a unique id, so that commands meant for an earlier subscription of the same
// name are refused.
const (
	keySubscription = 'u'
	keyProgress     = 'w'
	keyParked       = 'p'

	opCreate   = 1
	opDelete   = 2
	opProgress = 3
	opReplay   = 4
	opPostpone = 5
	opUpdate   = 6
	opDrop     = 7
	opView     = 8
	opErased   = 9
)

// MaxDone limits how many events above Progress.Floor a subscription tracks as acknowledged or awaiting
// delivery.
const MaxDone = 1 << 15

// Subscription is a subscription as it is stored in the replicated state.
type Subscription struct {
	Name    string
	ID      uint64
	Created time.Time
	Config  api.SubscriptionConfig
	Encoded []byte // Config in its stored encoding
	Progress
	Postponed    uint64 // number of postponed events
	NextDue      int64  // when the first postponed event is due, in Unix microseconds
	LastPosition uint64 // position of the store's last event
}

// RevisionOf returns the api.SubscriptionFetchResponse.Revision of an encoded config.
func RevisionOf(encoded []byte) uint32 { return crc32.ChecksumIEEE(encoded)>>1 | 1 }

// Progress is the progress of a subscription. An event that the filter selects is done if it is at or below
// Floor or in Done, unless it is in Again or postponed.
type Progress struct {
	Floor    uint64
	Acked    uint64 // how many events were acknowledged
	Parked   uint64 // how many events are parked
	Done     []uint64
	Again    []uint64 // events that were parked, and are to be delivered again
	Attempts []Attempt
}

// Attempt is the number of failed deliveries of an event that is not done.
type Attempt struct {
	Position uint64
	N        int
}

// Park is an event that a subscription gives up on, with the reason.
type Park struct {
	Attempt
	Reason string
}

// SubscriptionCreate creates a subscription. Its result is a SubscriptionCreated.
type SubscriptionCreate struct {
	Name   string
	Time   int64 // Unix microseconds at the leader
	Config []byte
}

// SubscriptionCreated holds the subscription, and whether the command created it.
type SubscriptionCreated struct {
	Created bool
	Subscription
}

// SubscriptionUpdate changes a subscription's config. Its result is a SubscriptionUpdated.
type SubscriptionUpdate struct {
	Name    string
	Changes []byte // an api.SubscriptionUpdateRequest
}

// SubscriptionUpdated holds the subscription, and whether the command changed it.
type SubscriptionUpdated struct {
	Changed bool
	Subscription
}

// SubscriptionDelete deletes a subscription, with its parked and postponed events. Its result is whether
// the subscription existed.
type SubscriptionDelete struct{ Name string }

// SubscriptionProgress records the outcome of deliveries. It is idempotent. Its result is the floor.
type SubscriptionProgress struct {
	Name      string
	ID        uint64
	Time      int64
	Floor     uint64 // everything up to here is done, or the filter does not select it
	Acked     []uint64
	Attempts  []Attempt
	Parked    []Park
	Postponed []Postponed
}

// SubscriptionReplay schedules parked events for redelivery, as many as fit in Again. Its result is their
// positions.
type SubscriptionReplay struct {
	Name      string
	Positions []uint64 // nil for all parked events
	Drop      bool     // discard the events instead, with no limit on their number
}

// Kind implements Change.
func (c *SubscriptionCreate) Kind() int   { return kindSubscription }
func (c *SubscriptionDelete) Kind() int   { return kindSubscription }
func (c *SubscriptionProgress) Kind() int { return kindSubscription }
func (c *SubscriptionReplay) Kind() int   { return kindSubscription }
func (c *SubscriptionUpdate) Kind() int   { return kindSubscription }

func (c *SubscriptionUpdate) extended() bool   { return true }
func (c *SubscriptionReplay) extended() bool   { return c.Drop }
func (c *SubscriptionProgress) extended() bool { return len(c.Postponed) > 0 }

func (c *SubscriptionUpdate) encode(b []byte) []byte {
	return appendBytes(appendBytes(append(b, opUpdate), c.Name), c.Changes)
}

func (c *SubscriptionCreate) encode(b []byte) []byte {
	b = appendBytes(append(b, opCreate), c.Name)
	b = binary.AppendVarint(b, c.Time)
	return appendBytes(b, c.Config)
}

func (c *SubscriptionDelete) encode(b []byte) []byte { return appendBytes(append(b, opDelete), c.Name) }

func (c *SubscriptionProgress) encode(b []byte) []byte {
	op := byte(opProgress)
	if c.extended() {
		op = opPostpone
	}
	b = appendBytes(append(b, op), c.Name)
	b = binary.AppendUvarint(b, c.ID)
	b = binary.AppendVarint(b, c.Time)
	b = binary.AppendUvarint(b, c.Floor)
	b = positions(c.Acked).encode(b)
	b = encodeAttempts(b, c.Attempts)
	b = binary.AppendUvarint(b, uint64(len(c.Parked)))
	before := uint64(0)
	for _, p := range c.Parked {
		b = p.encode(b, before)
		b = appendBytes(b, p.Reason)
		before = p.Position
	}
	if op == opPostpone {
		b = encodePostponed(b, c.Postponed)
	}
	return b
}

func (c *SubscriptionReplay) encode(b []byte) []byte {
	op := byte(opReplay)
	if c.Drop {
		op = opDrop
	}
	return positions(c.Positions).encode(appendBytes(append(b, op), c.Name))
}

func (a *Attempt) encode(b []byte, before uint64) []byte {
	b = binary.AppendUvarint(b, a.Position-before)
	return binary.AppendUvarint(b, uint64(a.N))
}

func encodeAttempts(b []byte, attempts []Attempt) []byte {
	b = binary.AppendUvarint(b, uint64(len(attempts)))
	before := uint64(0)
	for i := range attempts {
		b = attempts[i].encode(b, before)
		before = attempts[i].Position
	}
	return b
}

func (r *reader) attempt(before uint64) Attempt {
	a := Attempt{Position: r.after(before)}
	n := r.Uvarint()
	if n > 1<<30 {
		r.Fail()
	}
	a.N = int(n)
	return a
}

func (r *reader) attempts() []Attempt {
	var attempts []Attempt
	before := uint64(0)
	for range r.Count(2) {
		a := r.attempt(before)
		attempts, before = append(attempts, a), a.Position
	}
	return attempts
}

func decodeSubscriptionChange(r *reader) Change {
	op, name := r.Byte(), r.text()
	switch op {
	case opCreate:
		return &SubscriptionCreate{Name: name, Time: r.Varint(), Config: r.Bytes()}
	case opErased:
		return &ErasedAck{Name: name, UpTo: r.Uvarint()}
	case opDelete:
		return &SubscriptionDelete{Name: name}
	case opView:
		return &ViewReport{Name: name, Time: r.Varint(), Position: r.Uvarint(), Parked: r.Uvarint()}
	case opUpdate:
		return &SubscriptionUpdate{Name: name, Changes: r.Bytes()}
	case opProgress, opPostpone:
		c := &SubscriptionProgress{
			Name: name, ID: r.Uvarint(), Time: r.Varint(), Floor: r.Uvarint(),
			Acked: r.positions(), Attempts: r.attempts(),
		}
		before := uint64(0)
		for range r.Count(3) {
			p := Park{Attempt: r.attempt(before), Reason: r.text()}
			c.Parked, before = append(c.Parked, p), p.Position
		}
		if op == opPostpone {
			c.Postponed = r.postponed()
		}
		return c
	case opReplay, opDrop:
		return &SubscriptionReplay{Name: name, Positions: r.positions(), Drop: op == opDrop}
	}
	r.Fail()
	return &SubscriptionDelete{}
}

func subscriptionKey(name string) string { return string(rune(keySubscription)) + name }
func progressKey(name string) string     { return string(rune(keyProgress)) + name }
func parkedPrefix(name string) string    { return string(rune(keyParked)) + name + "\x00" }

func parkedKey(name string, position uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(parkedPrefix(name)), position))
}

func (c *SubscriptionCreate) apply(a *applier) (any, *api.Error, error) {
	if err := api.CheckSubscriptionName(c.Name); err != nil {
		return nil, err, nil
	}
	var config api.SubscriptionConfig
	if err := json.Unmarshal(c.Config, &config); err != nil {
		return nil, api.ErrBadRequest.With("the config of subscription %s cannot be read: %v", c.Name, err), nil
	}
	v, err := a.readTx(true)
	if err != nil {
		return nil, nil, err
	}
	there, err := v.subscription(c.Name)
	if err != nil {
		return nil, nil, err
	}
	if there != nil {
		if there.Config.View && !config.View {
			return nil, api.ErrSubscriptionExists.With("there is a view %s; choose another name", c.Name), nil
		}
		if !bytes.Equal(there.Encoded, c.Config) {
			return nil, api.ErrSubscriptionExists.With("there is a subscription %s with another config; "+
				"choose another name, or change it with subscription.update", c.Name), nil
		}
		return SubscriptionCreated{Subscription: *there}, nil, nil
	}
	floor := config.After
	if config.FromEnd {
		floor = a.st.position
	}
	if floor > a.st.position {
		return nil, api.ErrBadRequest.With("after is %d, and the store's last event has position %d; "+
			"use from_end to begin with new events", floor, a.st.position), nil
	}
	n := 0
	err = a.scanKeys(subscriptionKey(""), "", func(key string, _ []byte) (bool, error) {
		if len(key) > 1 {
			n++
		}
		return n < api.MaxSubscriptions, nil
	})
	if err != nil {
		return nil, nil, err
	}
	if n >= api.MaxSubscriptions {
		return nil, api.ErrTooLarge.With("the store has %d subscriptions; no more are possible; delete some", n), nil
	}
	id, err := a.nextSubscription()
	if err != nil {
		return nil, nil, err
	}
	if err := a.putSubscription(c.Name, id, c.Time, c.Config); err != nil {
		return nil, nil, err
	}
	s := Subscription{
		Name: string([]byte(c.Name)), ID: id, Created: time.UnixMicro(c.Time).UTC(), Config: config,
		Encoded: bytes.Clone(c.Config), Floor: floor, LastPosition: a.st.position,
	}
	return SubscriptionCreated{Created: true, Subscription: s}, nil, a.putProgress(c.Name, id, &s.Progress)
}

func (a *applier) putSubscription(name string, id uint64, created int64, config []byte) error {
	value := binary.AppendVarint(binary.AppendUvarint(nil, id), created)
	return a.putKey(subscriptionKey(name), appendBytes(value, config))
}

// EncodeConfig encodes a subscription's config, or changes to it, and refuses what is too large.
func EncodeConfig(config any) ([]byte, *api.Error) {
	raw, err := api.Marshal(config)
	if err != nil {
		return nil, api.ErrInternal.With("encode the config: %v", err)
	}
	if len(raw) > api.MaxSubscriptionConfig {
		return nil, api.ErrTooLarge.With("the config has %d bytes; at most %d are allowed; "+
			"use a shorter query, with prefixes for instance", len(raw), api.MaxSubscriptionConfig)
	}
	return raw, nil
}

// apply merges the changes, so that concurrent updates all take effect.
func (c *SubscriptionUpdate) apply(a *applier) (any, *api.Error, error) {
	var changes api.SubscriptionUpdateRequest
	if err := json.Unmarshal(c.Changes, &changes); err != nil {
		return nil, api.ErrBadRequest.With("the changes to subscription %s cannot be read: %v", c.Name, err), nil
	}
	v, err := a.readTx(true)
	if err != nil {
		return nil, nil, err
	}
	s, err := v.subscription(c.Name)
	if s == nil || err != nil {
		return nil, noSubscription(c.Name), err
	}
	refused := s.RefuseView()
	if refused != nil {
		return nil, refused, nil
	}
	if s.Config, refused = changes.Apply(s.Config); refused != nil {
		return nil, refused, nil
	}
	raw, refused := EncodeConfig(s.Config)
	if refused != nil {
		return nil, refused, nil
	}
	updated := SubscriptionUpdated{Changed: !bytes.Equal(raw, s.Encoded), Subscription: *s}
	updated.Encoded = raw
	return updated, nil, a.putSubscription(c.Name, s.ID, s.Created.UnixMicro(), raw)
}

// extendedSubscription reports whether a subscription has options that 0.2.0 does not know.
func extendedSubscription(value []byte) bool {
	r := newReader(value)
	_, _ = r.Uvarint(), r.Varint() // id and time
	var config api.SubscriptionConfig
	return json.Unmarshal(r.Bytes(), &config) == nil && (config.View || config.BackoffMS > 0)
}

// nextSubscription returns an id that was never used before.
func (a *applier) nextSubscription() (uint64, error) {
	value, err := a.key(subscriptionKey(""))
	if err != nil {
		return 0, err
	}
	id := uint64(0)
	if value != nil {
		r := newReader(value)
		id = r.Uvarint()
		if r.End() != nil {
			return 0, fmt.Errorf("%w: ids of subscriptions: %w", ErrDamaged, r.End())
		}
	}
	return id + 1, a.putKey(subscriptionKey(""), binary.AppendUvarint(nil, id+1))
}

func (c *SubscriptionDelete) apply(a *applier) (any, *api.Error, error) {
	if err := api.CheckSubscriptionName(c.Name); err != nil { // an empty name would give the key of the id counter
		return nil, err, nil
	}
	was, err := a.dropKey(subscriptionKey(c.Name))
	if err != nil || !was {
		return false, nil, err
	}
	if _, err := a.dropKey(followedKey(c.Name)); err != nil {
		return false, nil, err
	}
	if _, err := a.dropKey(progressKey(c.Name)); err != nil {
		return false, nil, err
	}
	if _, err := a.dropKeys(postponedPrefix(c.Name), "", 0); err != nil {
		return false, nil, err
	}
	_, err = a.dropKeys(parkedPrefix(c.Name), "", 0)
	return true, nil, err
}
