package overview

import (
	"cmp"
	"iter"
	"slices"

	"github.com/quorate/quorate/api"
)

const (
	mostListed = api.MaxPayload / 100 // more stores would not fit into a message
	mostDated  = 1000                 // stores per reply for which the time of falling asleep is read from the log
)

// Complete turns res, which has either changes or all awake stores, into the reply to r. It counts the stores
// that are not awake, lists them from their records, and cuts out the requested page.
func (s *Service) Complete(res *api.LeadersResponse, r api.LeadersRequest) {
	replicas, found := s.count(s.cfg.Nodes())
	res.Asleep, res.Stranded = s.notAwake(res, found.NoMajority)
	if res.Asleep > 0 {
		s.Homes.addLeads(res, replicas)
	}
	for i := 0; res.Changes && i < len(res.Stores); i++ {
		res.Stores[i] = s.Homes.name(res.Stores[i])
	}
	switch {
	case r.Store != "":
		res.Stores = slices.DeleteFunc(slices.Clone(res.Stores), func(l api.StoreLeader) bool {
			return l.Store != r.Store
		})
		if record, ok := s.cfg.Record(r.Store); ok && len(res.Stores) == 0 && !res.Changes && !r.Awake {
			res.Stores = append(res.Stores, s.describe(&record, replicas, true))
		}
	case !res.Changes:
		page, limit := []api.StoreLeader{}, min(cmp.Or(r.Limit, mostListed), mostListed)
		for l := range s.listed(res.Stores, r, replicas) {
			if len(page) == limit {
				res.Next = page[limit-1].Store
				break
			}
			page = append(page, l)
		}
		res.Stores = page
	}
}

// notAwake counts the stores that are not awake: those that can wake, and those that cannot.
func (s *Service) notAwake(res *api.LeadersResponse, noMajority []string) (asleep, lost int) {
	list, awake := res.Stores, len(res.Stores)
	if res.Changes {
		awake = s.table.awake()
		if len(noMajority) > 0 {
			list = s.table.list()
		}
	}
	_, lost = stranded(noMajority, list, 0)
	return max(s.notAmong(awake)-lost, 0), lost
}

// notAmong returns how many stores are not awake, given how many are. The config store is always awake, and
// has no record.
func (s *Service) notAmong(awake int) int { return s.cfg.Count() - max(awake-1, 0) }

// listed yields the stores that are asked for, in name order.
func (s *Service) listed(awake []api.StoreLeader, q api.LeadersRequest, replicas *roll) iter.Seq[api.StoreLeader] {
	return func(yield func(api.StoreLeader) bool) {
		i, found := slices.BinarySearchFunc(awake, api.StoreLeader{Store: q.AfterStore}, byName)
		if found {
			i++
		}
		if others := 0; !q.Awake {
			for r := range s.cfg.Records(q.AfterStore) {
				for ; i < len(awake) && awake[i].Store < r.Store; i++ {
					if !yield(awake[i]) {
						return
					}
				}
				if i < len(awake) && awake[i].Store == r.Store {
					continue
				}
				others++
				if !yield(s.describe(&r, replicas, others <= mostDated)) {
					return
				}
			}
		}
		for i < len(awake) && yield(awake[i]) {
			i++
		}
	}
}

// describe returns the entry for a store that no node reports as awake.
func (s *Service) describe(r *api.StoreRecord, replicas *roll, dated bool) api.StoreLeader {
	l := api.StoreLeader{Store: r.Store, Members: names(r.Members)}
	last, _ := s.table.leaderOf(r.Store)
	switch st := replicas.standing(r); {
	case !st.majority():
		l.Reason = st.reason()
	case last.Asleep:
		last.Members = l.Members
		return s.Homes.name(last)
	case s.cfg.Now().Sub(r.Created).Abs() < ElectionTime: // its first leader has not reported yet
		l.Since = r.Created
	default:
		l.Leader = s.Homes.firstInLine(r, replicas, s.Homes.assigned.Load().of(r.ID))
		l.Asleep, l.Reason = true, api.ReasonAsleep
		if dated {
			if since, ok := s.cfg.Asleep(r.Store); ok {
				l.Since = since.UTC()
			}
		}
	}
	return l
}
