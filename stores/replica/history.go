package replica

import "github.com/quorate/quorate/api"

// addHistories sets the histories of a stream's page.
func (s *reader) addHistories(page *api.ReadResponse, r *api.ReadStreamRequest) {
	n := len(page.Events)
	switch {
	case r.From == nil:
	case r.Backward:
		page.AfterHistory = s.historyBelow(page.Stream, min(*r.From, uint64(*page.LastVersion))+1)
	case r.Consistency != api.Local: // beyond the end, it differs from any history that the reader has kept
		page.AfterHistory = s.historyBelow(page.Stream, min(*r.From, uint64(*page.LastVersion+1)))
	default:
		page.AfterHistory = s.historyBelow(page.Stream, *r.From)
	}
	switch {
	case r.Backward && page.End:
	case r.Backward:
		page.History = s.historyBelow(page.Stream, page.Next+1)
	case n > 0 && page.Events[n-1].Version+1 == page.Next:
		page.History = page.Events[n-1].History()
	default:
		page.History = s.historyBelow(page.Stream, page.Next)
	}
}

// historyBelow identifies the store's events up to the stream's last one below the version.
func (s *reader) historyBelow(stream string, version uint64) api.History {
	position, err := s.Machine.LastRead(stream, version)
	if err != nil {
		return ""
	}
	return s.historyAt(position)
}

// historyAt identifies the events up to the position. It is unknown for position 0, and if the state cannot
// be read.
func (s *core) historyAt(position uint64) (h api.History) {
	if position > 0 {
		h, _ = s.Machine.HistoryAt(position)
	}
	return h
}
