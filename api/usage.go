package api

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// TypeUsage is the type of a UsageResponse.
const TypeUsage = "io.quorate.v1.usage_response"

// Limits on the number of stores in a UsageResponse.
const (
	DefaultUsage = 1000
	MaxUsage     = 10_000
)

// FarBehind is the lag, in events, at which a subscription or a view is reported as TroubleFarBehind.
const FarBehind = 10_000

// StalledAfter is how long an event may wait for a subscription or a view before TroubleStalled is reported.
const StalledAfter = time.Minute

// TroubleKind says what is wrong with a store.
type TroubleKind string

// Kinds of trouble.
const (
	TroubleNoMajority TroubleKind = "no_majority" // too few of its replicas are available
	// The store is awake, but has had no leader for longer than an election takes.
	TroubleNoLeader  TroubleKind = "no_leader"
	TroubleRestoring TroubleKind = "restoring"    // a restore has begun and not ended
	TroubleErasure   TroubleKind = "owes_erasure" // a subscription or a view has not acknowledged an erasure
	TroubleParked    TroubleKind = "parked"
	TroubleFailing   TroubleKind = "failing"
	TroubleFarBehind TroubleKind = "far_behind" // see FarBehind
	TroubleStalled   TroubleKind = "stalled"    // see StalledAfter
)

// TroubleKinds are all kinds, the worst first.
var TroubleKinds = []TroubleKind{
	TroubleNoMajority, TroubleNoLeader, TroubleRestoring, TroubleErasure, TroubleParked,
	TroubleFailing, TroubleFarBehind, TroubleStalled,
}

// Trouble is one thing that is wrong with a store.
type Trouble struct {
	// Kind is TroubleNoMajority, TroubleNoLeader, TroubleRestoring, TroubleErasure, TroubleParked, TroubleFailing,
	// TroubleFarBehind or TroubleStalled.
	Kind TroubleKind `json:"kind"`
	// Subscription is the subscription or view that is most affected. It is empty if the trouble is the
	// store's own, or if the user may not list the store's subscriptions.
	Subscription string `json:"subscription,omitempty"`
}

// StoreUsage is how much a store holds, and what its subscriptions and views have left to do.
type StoreUsage struct {
	Store     string    `json:"store"`               // the store's name
	Events    uint64    `json:"events"`              // the number of events ever appended, including deleted ones
	Bytes     int64     `json:"bytes"`               // bytes that one replica uses
	LastWrite time.Time `json:"last_write,omitzero"` // when the last event was accepted, if that is known
	Lag       uint64    `json:"lag"`                 // the lag of the subscription or view that is furthest behind
	// LagOf names the subscription or view that is furthest behind, if the user may list the store's subscriptions.
	LagOf    string    `json:"lag_of,omitempty"`
	Parked   uint64    `json:"parked"`             // the parked events of all subscriptions and views
	Failing  uint64    `json:"failing"`            // the failing events of all subscriptions
	Troubles []Trouble `json:"troubles,omitempty"` // what is wrong with the store, the worst first
	// Unsure is true if the store may be ahead of these figures, because it has no leader or too few of its replicas
	// have answered.
	Unsure      bool   `json:"unsure,omitempty"`
	Description string `json:"description,omitempty"` // the store's description, if the request had Descriptions
}

// UsageSort is an order of stores. Names ascend; all other orders begin with the largest, newest
// or worst, and stores that tie are in name order.
type UsageSort string

// Orders of stores.
const (
	SortName      UsageSort = "name"
	SortEvents    UsageSort = "events"
	SortBytes     UsageSort = "bytes"
	SortLastWrite UsageSort = "last_write"
	SortLag       UsageSort = "lag"
	SortParked    UsageSort = "parked"
	SortTrouble   UsageSort = "trouble"
)

// Rank returns the number by which the order places a store: the highest comes first.
func (s UsageSort) Rank(u *StoreUsage) uint64 {
	switch s {
	case SortEvents:
		return u.Events
	case SortBytes:
		return uint64(max(u.Bytes, 0))
	case SortLastWrite:
		return uint64(max(u.LastWrite.UnixMicro(), 0))
	case SortLag:
		return u.Lag
	case SortParked:
		return u.Parked
	case SortTrouble:
		return u.severity()
	}
	return 0
}

// severity returns a sort key with the kind of the store's worst trouble in its high bits, and the number of
// stuck events in its low bits.
func (u *StoreUsage) severity() uint64 {
	if len(u.Troubles) == 0 {
		return 0
	}
	const low = 56
	kind := len(TroubleKinds) - slices.Index(TroubleKinds, u.Troubles[0].Kind)
	return uint64(kind)<<low | min(cmp.Or(u.Parked, u.Failing, u.Lag), 1<<low-1)
}

// UsageRequest asks for the usage of the stores that the user has a role for.
type UsageRequest struct {
	Stores   string `json:"stores,omitempty"`   // a store's name, or a pattern; default: *
	Contains string `json:"contains,omitempty"` // only names that contain this text, ignoring case
	// Sort is SortName (the default), SortEvents, SortBytes, SortLastWrite, SortLag, SortParked or SortTrouble. Names
	// ascend; the other orders begin with the largest, newest or worst.
	Sort    UsageSort `json:"sort,omitempty"`
	Reverse bool      `json:"reverse,omitempty"` // reverse the order
	// After is the Next of the previous page. In name order the pages have each store exactly once.
	// In another order, a store that changes between two pages may be on both or on neither.
	After        string `json:"after,omitempty"`
	Limit        int    `json:"limit,omitempty"`        // the page size, 1 to MaxUsage; default DefaultUsage
	Descriptions bool   `json:"descriptions,omitempty"` // also return each store's description
	// Consistency is Linearizable (the default) or Local. With Local, a node that reaches no majority answers with what
	// it knows.
	Consistency string `json:"consistency,omitempty"`
}

// Check reports the first thing that is wrong with the request, apart from After.
func (r *UsageRequest) Check() *Error {
	switch {
	case r.Limit < 0 || r.Limit > MaxUsage:
		return ErrBadRequest.With("limit is %d; give 1 to %d, or leave it out", r.Limit, MaxUsage)
	case !slices.Contains([]UsageSort{
		"", SortName, SortEvents, SortBytes, SortLastWrite, SortLag, SortParked, SortTrouble,
	}, r.Sort):
		return ErrBadRequest.With("sort is %.40q; give name, events, bytes, last_write, lag, parked or trouble", r.Sort)
	case r.Consistency != "" && r.Consistency != Linearizable && r.Consistency != Local:
		return ErrBadRequest.With("consistency is %.40q; give %s or %s", r.Consistency, Linearizable, Local)
	case r.Stores != "":
		return CheckPattern(r.Stores)
	}
	return nil
}

// Compare orders two stores as the request asks, for slices.SortFunc.
func (r *UsageRequest) Compare(a, b StoreUsage) int {
	if r.Reverse {
		a, b = b, a
	}
	if c := cmp.Compare(r.Sort.Rank(&b), r.Sort.Rank(&a)); c != 0 {
		return c
	}
	return strings.Compare(a.Store, b.Store)
}

// UsageTotals are sums over all stores that a request selects, on whichever page they are.
type UsageTotals struct {
	Stores    int                 `json:"stores"`             // the number of selected stores
	Events    uint64              `json:"events"`             // the number of events ever appended to them
	Bytes     int64               `json:"bytes"`              // the bytes that one replica of each uses
	InTrouble int                 `json:"in_trouble"`         // the number of stores with any trouble
	Troubles  map[TroubleKind]int `json:"troubles,omitempty"` // number of stores with each kind of trouble
	Unsure    int                 `json:"unsure,omitempty"`   // the number of stores whose figures may be behind
}

// Add counts a store.
func (t *UsageTotals) Add(u *StoreUsage) {
	t.Stores++
	t.Events += u.Events
	t.Bytes += u.Bytes
	if u.Unsure {
		t.Unsure++
	}
	if len(u.Troubles) == 0 {
		return
	}
	t.InTrouble++
	if t.Troubles == nil {
		t.Troubles = map[TroubleKind]int{}
	}
	for _, trouble := range u.Troubles {
		t.Troubles[trouble.Kind]++
	}
}

// UsageResponse is a page of stores.
type UsageResponse struct {
	Reply
	Stores  []StoreUsage `json:"stores"`            // the stores of this page, in the requested order
	Next    string       `json:"next,omitempty"`    // the After of the next page; empty on the last page
	Totals  UsageTotals  `json:"totals"`            // sums over the selected stores of all pages
	Missing []string     `json:"missing,omitempty"` // voters that have not answered
}
