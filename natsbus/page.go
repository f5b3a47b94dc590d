package natsbus

import (
	"strconv"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/hub"
)

// Lists of all stores or users are paged, because thousands of entries may not fit into a message.

func nameOfRecord(r *api.StoreRecord) string { return r.Store }
func nameOfLeader(l *api.StoreLeader) string { return l.Store }
func nameOfUser(u *api.UserRecord) string    { return u.User }

func checkPage(limit int) *api.Error {
	if limit < 0 {
		return api.ErrBadRequest.With("limit is %d; give 1 or more, or leave it out", limit)
	}
	return nil
}

// fitList is fit for a list of stores or users. The function with builds the answer from a prefix of the list
// and the name to continue from.
func fitList[T any](list []T, name func(*T) string, raw []byte, most int, with func(part []T, next string) any) []byte {
	for n := len(list); len(raw) > most && n > 1; {
		n = min(n-1, max(1, n*most/len(raw))) // about as many as fit, if all are of one size
		shorter, err := api.Marshal(with(list[:n], name(&list[n-1])))
		if err != nil {
			break
		}
		raw = shorter
	}
	return raw
}

// most returns how many bytes the answer may have.
func (r *request) most() int {
	if values := r.msg.Header[hub.HeaderMost]; len(values) == 1 {
		if n, err := strconv.Atoi(values[0]); err == nil && n > 0 {
			return min(n, api.MaxPayload)
		}
	}
	return api.MaxPayload
}

// shown returns a history as the client gets it. In a read of some streams, it may be that of another stream's event.
func (r *request) shown(h api.History) api.History {
	if r.narrows == nil || r.narrows.WithHistory {
		return h
	}
	return r.disguised(h)
}

func (r *request) disguised(h api.History) api.History {
	return form.Disguise(r.at.backend.Load().Directory.ClusterID(), h, []byte("page"))
}

// fit shortens a page of events or a list of stores to as many entries as fit into most bytes, but at least
// one, and returns it encoded. The client continues from next. raw is the whole page, encoded. Any other
// kind of answer is returned unchanged.
func (r *request) fit(answer any, raw []byte, most int) []byte {
	var page *api.ReadResponse
	switch v := answer.(type) {
	case *api.ReadResponse:
		page = v
	case *api.ConfigListResponse:
		short := *v
		return fitList(v.Stores, nameOfRecord, raw, most, func(part []api.StoreRecord, next string) any {
			short.Stores, short.Next = part, next
			return &short
		})
	case *api.UsersResponse:
		short := *v
		return fitList(v.Users, nameOfUser, raw, most, func(part []api.UserRecord, next string) any {
			short.Users, short.Next = part, next
			return &short
		})
	case *api.LeadersResponse:
		short := *v
		if v.Changes {
			return raw
		}
		return fitList(v.Stores, nameOfLeader, raw, most, func(part []api.StoreLeader, next string) any {
			short.Stores, short.Next = part, next
			return &short
		})
	default:
		return raw
	}
	short := *page
	for short.End = false; len(raw) > most && len(short.Events) > 1; {
		n := len(short.Events)
		n = min(n-1, max(1, n*most/len(raw))) // about as many as fit, if all are of one size
		last, first := &short.Events[n-1], &short.Events[n]
		short.Events = short.Events[:n]
		short.Next = last.Position
		reached := last
		if r.subject.Verb == "stream" { // pages of a stream continue from a version
			if short.Next = last.Version + 1; first.Version < last.Version {
				short.Next, reached = first.Version, first
			}
		}
		short.History = r.shown(reached.History())
		if short.Scanned != nil {
			short.Scanned = &last.Position
		}
		shorter, err := api.Marshal(&short)
		if err != nil {
			break // give up, and return a page that is still too large
		}
		raw = shorter
	}
	return raw
}
