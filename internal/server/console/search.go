package console

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// search is what the words in the search box mean in one store.
type search struct {
	visit   *visit
	types   *api.TypesResponse
	alone   bool // the search has a single word
	request api.SearchRequest
	ago     string           // request.FromTime as it was typed, if that was a length of time
	one     api.EventRequest // of a search that names one event

	Meanings []meaning
	AsText   string // the same search as plain text, if the single word was taken for something else
}

// meaning shows the visitor how a word was understood.
type meaning struct{ Kind, Text string }

func (s *search) understand(typed string) error {
	words, err := split(typed)
	if err != nil {
		return err
	}
	s.alone = len(words) == 1
	for _, w := range words {
		if w.kind == "" {
			if part := strings.Trim(w.text, "*"); w.text[0] == '*' && part != "" && !w.quoted {
				w.text = part // substrings of names match without wildcards
			}
			if w.kind, err = s.guess(w); err != nil {
				return err
			}
			if s.alone && w.kind != "text" {
				s.AsText = term("text", strings.TrimRight(w.text, "*"))
			}
		}
		if err := s.add(w); err != nil {
			return err
		}
	}
	return nil
}

// guess asks the store's indexes what a word is. A word that no index has is searched as text.
func (s *search) guess(w word) (kind string, err error) {
	if w.quoted {
		return "text", nil
	}
	if prefix, pattern := strings.CutSuffix(w.text, "*"); pattern {
		first, err := s.firstStream(prefix)
		if first == "" &&
			slices.ContainsFunc(s.types.Types, func(t string) bool { return strings.HasPrefix(t, prefix) }) {
			return "type", err
		}
		if first == "" && strings.Contains(prefix, ":") { // no index supports prefixes of tags
			return "text", err
		}
		return "stream", err
	}
	for _, kind := range []string{"type", "tag", "stream", "position", "id"} {
		if is, err := s.is(kind, w.text); is || err != nil {
			return kind, err
		}
	}
	switch {
	case w.text == "today" || w.text == "yesterday":
		return "since", nil
	case len(s.typesLike(w.text)) > 0 && positionOf(w.text) == 0:
		return "type", nil
	case strings.Count(w.text, ":") == 1 && harmless.MatchString(w.text) && !strings.ContainsAny(w.text, "/,"):
		return "tag", nil // a text search for customer:7 would also find customer:70
	}
	return "text", nil
}

// is reports whether the store has a thing of the kind with exactly that name.
func (s *search) is(kind, name string) (bool, error) {
	v := s.visit
	switch {
	case kind == "type" && !s.types.TooMany:
		return slices.Contains(s.types.Types, name), nil
	case kind == "type" && api.CheckEventType(name) == nil:
		return s.selects(api.QueryItem{Types: []string{name}})
	case kind == "tag" && api.CheckTag(name) == nil:
		return s.selects(api.QueryItem{Tags: []string{name}})
	case kind == "stream":
		first, err := s.firstStream(name)
		return first == name, err
	case kind == "position" && s.alone:
		return positionOf(name) > 0 && (v.Info == nil || positionOf(name) <= v.Info.LastPosition), nil
	case kind == "id" && s.alone && api.CheckEventID(name) == nil:
		_, found, err := v.store.Event(v.ctx, api.EventRequest{ReadOptions: v.options, ID: name})
		return found, err
	}
	return false, nil
}

func (s *search) selects(item api.QueryItem) (bool, error) {
	v := s.visit
	res, err := v.store.Search(v.ctx,
		api.SearchRequest{ReadOptions: v.options, QueryItem: item, Backward: true, Limit: 1})
	return err == nil && (len(res.Events) > 0 || !res.End), err
}

// firstStream returns the first stream that begins with the prefix, if there is one.
func (s *search) firstStream(prefix string) (string, error) {
	v := s.visit
	res, err := v.store.StreamsPage(v.ctx, api.StreamsRequest{ReadOptions: v.options, Prefix: prefix, Limit: 1})
	if err != nil || len(res.Streams) == 0 {
		return "", err
	}
	return res.Streams[0].Name, nil
}

// typesLike returns the event types whose names contain the text, unless there are too many for a query.
func (s *search) typesLike(text string) (types []string) {
	for _, t := range s.types.Types {
		if strings.Contains(strings.ToLower(t), strings.ToLower(text)) {
			types = append(types, t)
		}
	}
	if len(types) > api.MaxItemTerms {
		return nil
	}
	return types
}

// add puts a word of a known kind into the request.
func (s *search) add(w word) error {
	r := &s.request
	prefix, pattern := strings.CutSuffix(w.text, "*")
	pattern = pattern && !w.quoted
	switch {
	case pattern && prefix == "": // a lone wildcard matches everything
		s.AsText = ""
		return nil
	case pattern && w.kind == "type":
		r.TypePrefixes = append(r.TypePrefixes, prefix)
	case pattern && w.kind == "stream":
		r.StreamPrefixes = append(r.StreamPrefixes, prefix)
	case pattern:
		return s.add(word{"text", prefix, true})
	case w.kind == "type":
		s.addType(w)
		w.text = strings.Join(r.Types, " or ")
	case w.kind == "stream" && r.Stream != "":
		return api.ErrBadRequest.With("an event is in one stream; name one, or how their names begin, as in order-*")
	case w.kind == "stream":
		r.Stream = w.text
	case w.kind == "tag":
		r.Tags = append(r.Tags, w.text)
	case w.kind == "text":
		r.Contains = append(r.Contains, w.text)
	case w.kind == "since":
		from, ago, err := since(w.text, s.visit.Now)
		if err != nil {
			return err
		}
		r.FromTime, s.ago, w.text = &from, ago, from.Format(time.DateTime)+" UTC"
	default:
		return s.addOne(w)
	}
	s.Meanings = append(s.Meanings, meaning{w.kind, w.text})
	return nil
}

// addType adds the event types that the word matches. If earlier words match some of the same types, as in
// "order cancelled", only the types that match all are kept.
func (s *search) addType(w word) {
	r, types := &s.request, s.typesLike(w.text)
	if len(types) == 0 || w.quoted || slices.Contains(types, w.text) {
		types = []string{w.text}
	}
	before := meaning{"type", strings.Join(r.Types, " or ")}
	s.Meanings = slices.DeleteFunc(s.Meanings, func(m meaning) bool { return m == before })
	if both := slices.DeleteFunc(slices.Clone(types), func(t string) bool {
		return !slices.Contains(r.Types, t)
	}); len(both) > 0 {
		r.Types = both
	} else {
		r.Types = append(r.Types, types...)
	}
}

// addOne handles a word that is a position or an event id. The index has a CloudEvent's id only together with
// its source, so an id that is not in the index is searched as text.
func (s *search) addOne(w word) error {
	if w.kind == "id" {
		if known, err := s.is("id", w.text); err != nil {
			return err
		} else if !known {
			return s.add(word{"text", w.text, true})
		}
		s.one.ID = w.text
	} else {
		s.one.Position = positionOf(w.text)
		if s.one.Position == 0 || !s.alone {
			return api.ErrBadRequest.With("a position is a whole number from 1, and goes with no other word")
		}
	}
	s.Meanings = append(s.Meanings, meaning{w.kind, w.text})
	return nil
}

// listing is a page of events that were searched for.
type listing struct {
	*api.SearchResponse
	Command  *command
	Backward bool
	First    bool   // the page starts at either end of the store or stream
	Looked   string // describes which events were searched
}

// Full reports whether the page ended because it is full, and not at the limit on a search's work.
func (l *listing) Full() bool { return len(l.Events) == pageSize }

// run reads the page of search results that the URL asks for.
func (s *search) run() (_ *listing, err error) {
	if s.one != (api.EventRequest{}) {
		return s.runOne()
	}
	v, r := s.visit, &s.request
	r.ReadOptions, r.Limit, r.Backward = v.options, pageSize, v.Param("order") != "oldest"
	if r.From, err = v.number("from"); err != nil {
		return nil, err
	}
	res, err := v.store.Search(v.ctx, *r)
	if err != nil {
		return nil, err
	}
	if r.From == nil && r.Backward {
		v.Every = 1
		if len(r.Contains)+len(r.StreamPrefixes) > 0 { // such a search uses no index, so reload less often
			v.Every = 5
		}
	}
	return &listing{res, s.command(), r.Backward, r.From == nil, looked(r, res)}, nil
}

func (s *search) runOne() (*listing, error) {
	v := s.visit
	s.one.ReadOptions = v.options
	l := &listing{
		SearchResponse: &api.SearchResponse{End: true},
		Command:        v.Command("read", v.Store).With("event-id", s.one.ID),
		Backward:       true,
		First:          true,
	}
	if s.one.Position > 0 {
		l.Command.With("position", plain(s.one.Position))
	}
	e, found, err := v.store.Event(v.ctx, s.one)
	if found {
		l.Events = append(l.Events, e.Summary())
	}
	return l, err
}

// looked describes which events a page was chosen from.
func looked(r *api.SearchRequest, res *api.SearchResponse) string {
	switch {
	case r.From == nil && res.End && r.Stream != "":
		return "the whole stream"
	case r.From == nil && res.End:
		return "the whole store"
	case r.Stream != "" && res.End:
		return "the rest of the stream"
	case r.Stream != "" && r.Backward:
		return "the stream down to version " + number(res.Next+1)
	case r.Stream != "":
		return "the stream below version " + number(res.Next)
	case r.From == nil && r.Backward:
		return "the newest " + number(res.LastPosition+1-res.Next) + " of " + count(res.LastPosition, "event")
	case r.From == nil:
		return "the oldest " + number(res.Next) + " of " + count(res.LastPosition, "event")
	case res.End && r.Backward:
		return "all events before position " + number(*r.From)
	case res.End:
		return "all events after position " + number(*r.From)
	case r.Backward:
		return "positions " + number(min(*r.From-1, res.LastPosition)) + " down to " + number(res.Next)
	}
	return "positions " + number(*r.From+1) + " to " + number(res.Next)
}

func (s *search) command() *command {
	r := &s.request
	c := s.visit.Command("read", s.visit.Store, r.Stream).With("type", r.Types...).
		With("type-prefix", r.TypePrefixes...).With("tag", r.Tags...).
		With("stream-prefix", r.StreamPrefixes...).With("contains", r.Contains...).With("since", s.ago)
	if r.FromTime != nil && s.ago == "" {
		c.With("from-time", r.FromTime.Format(time.RFC3339Nano))
	}
	if r.From != nil {
		c.With("from", plain(*r.From))
	}
	if r.Backward {
		c.On("backward")
	}
	return c.With("limit", plain(pageSize))
}
