// Package usage turns rows of the table of heads into a page of cluster.read.usage: it finds each
// store's troubles, sums the totals, and selects the page in one pass.
//
// It keeps nothing between requests. A page continues after a rank and a name, so any node can answer the
// next one. Memory grows with the size of the page, and not with the number of stores.
package usage

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/heads"
)

// Cluster is what a node knows of the stores.
type Cluster struct {
	Rows  iter.Seq[*heads.Row]
	Shows func(store string) bool // the store exists, and the requesting user may see it
	// Outage returns api.TroubleNoMajority, api.TroubleNoLeader, or "" for a store that serves.
	Outage func(store string) api.TroubleKind
	Unsure func(*heads.Row) bool
	// Backlogs returns a row's backlogs, with those of followers that the store does not list. It may be nil.
	Backlogs func(*heads.Row) []heads.Backlog
	Now      time.Time
}

// place is a store's position in a sort order.
type place struct {
	rank  uint64
	store string
}

// candidate is a store that may be on the page.
type candidate struct {
	place
	row *heads.Row
}

// Query is a checked request.
type Query struct {
	api.UsageRequest
	after place
}

// Parse checks a request, and fills in its defaults.
func Parse(r api.UsageRequest) (*Query, *api.Error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	r.Sort, r.Limit, r.Contains = cmp.Or(r.Sort, api.SortName), cmp.Or(r.Limit, api.DefaultUsage),
		strings.ToLower(r.Contains)
	q := &Query{r, place{store: r.After}}
	if r.After == "" || r.Sort == api.SortName {
		return q, nil
	}
	rank, store, found := strings.Cut(r.After, ":")
	n, err := strconv.ParseUint(rank, 10, 64)
	if !found || err != nil {
		return nil, api.ErrBadRequest.With("after is %.100q; "+
			"give the next of a reply with the same sort, or leave it out", r.After)
	}
	q.after = place{n, store}
	return q, nil
}

// next encodes a place in the form that Parse reads.
func (q *Query) next(p place) string {
	if q.Sort == api.SortName {
		return p.store
	}
	return fmt.Sprintf("%d:%s", p.rank, p.store)
}

func (q *Query) compare(a, b place) int {
	if q.Reverse {
		a, b = b, a
	}
	if a.rank != b.rank {
		return cmp.Compare(b.rank, a.rank)
	}
	return strings.Compare(a.store, b.store)
}

func (q *Query) selects(store string) bool {
	return (q.Stores == "" || api.MatchStore(q.Stores, store)) &&
		(q.Contains == "" || strings.Contains(strings.ToLower(store), q.Contains))
}

// Page answers the query.
func (q *Query) Page(c Cluster) *api.UsageResponse {
	res := &api.UsageResponse{Type: api.TypeUsage}
	var best []candidate // up to two pages, after which the worse half is dropped
	cut := false         // a store that follows the page was left out
	trim := func() {
		slices.SortFunc(best, func(a, b candidate) int { return q.compare(a.place, b.place) })
		if len(best) > q.Limit {
			best, cut = best[:q.Limit], true
		}
	}
	var u api.StoreUsage
	for row := range c.Rows {
		if !q.selects(row.Store) || !c.Shows(row.Store) {
			continue
		}
		c.describe(&u, row)
		res.Totals.Add(&u)
		at := place{q.Sort.Rank(&u), row.Store}
		if q.After != "" && q.compare(at, q.after) <= 0 || cut && q.compare(at, best[q.Limit-1].place) > 0 {
			continue
		}
		best = append(best, candidate{at, row})
		if len(best) == 2*q.Limit {
			trim()
		}
	}
	trim()
	if cut {
		res.Next = q.next(best[q.Limit-1].place)
	}
	res.Stores = make([]api.StoreUsage, len(best))
	for i, b := range best {
		c.describe(&res.Stores[i], b.row)
	}
	return res
}

// describe overwrites u, and reuses its list of troubles.
func (c *Cluster) describe(u *api.StoreUsage, row *heads.Row) {
	*u = api.StoreUsage{
		Store: row.Store, Events: row.Position, Bytes: row.Bytes, Unsure: c.Unsure(row), Troubles: u.Troubles[:0],
	}
	if row.Written != 0 {
		u.LastWrite = time.UnixMicro(row.Written).UTC()
	}
	var owing, parked, failing, oldest heads.Backlog // the worst backlog for each kind of trouble
	backlogs := row.Backlogs
	if c.Backlogs != nil {
		backlogs = c.Backlogs(row)
	}
	for _, b := range backlogs {
		u.Parked += b.Parked
		u.Failing += b.Failing
		if b.Lag > u.Lag {
			u.Lag, u.LagOf = b.Lag, b.Name
		}
		if b.Owes && !owing.Owes {
			owing = b
		}
		if b.Oldest != 0 && (oldest.Oldest == 0 || b.Oldest < oldest.Oldest) {
			oldest = b
		}
		if b.Parked > parked.Parked {
			parked = b
		}
		if b.Failing > failing.Failing {
			failing = b
		}
	}
	add := func(has bool, kind api.TroubleKind, subscription string) {
		if has {
			u.Troubles = append(u.Troubles, api.Trouble{Kind: kind, Subscription: subscription})
		}
	}
	outage := c.Outage(row.Store)
	add(outage != "", outage, "")
	add(row.Restoring, api.TroubleRestoring, "")
	add(owing.Owes, api.TroubleErasure, owing.Name)
	add(u.Parked > 0, api.TroubleParked, parked.Name)
	add(u.Failing > 0, api.TroubleFailing, failing.Name)
	add(u.Lag >= api.FarBehind, api.TroubleFarBehind, u.LagOf)
	stalled := oldest.Oldest != 0 && c.Now.Sub(time.UnixMicro(oldest.Oldest)) >= api.StalledAfter
	// TroubleFailing and TroubleFarBehind are more specific, so they take precedence.
	add(stalled && oldest.Failing == 0 && oldest.Lag < api.FarBehind, api.TroubleStalled, oldest.Name)
}
