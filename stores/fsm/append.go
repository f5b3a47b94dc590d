package fsm

// identify sets a.ids and a.hashes to those of the append's events.
func (a *applier) identify(c *Append) {
	a.ids, a.hashes = a.ids[:0], a.hashes[:0]
	for i := range c.Events {
		a.ids = append(a.ids, c.Events[i].identity())
		a.hashes = append(a.hashes, a.ids[i].hash())
	}
}

func (a *applier) append(c *Append, raws [][]byte) (AppendResult, error) {
	if refused, err := a.refuseErased(c); refused != nil || err != nil {
		return AppendResult{Err: refused}, err
	}
	a.identify(c)
	if err := checkAppend(c, a.ids); err != nil {
		return AppendResult{Err: err}, nil
	}
	if refused, err := a.refuseRestoring(); refused != nil || err != nil {
		return AppendResult{Err: refused}, err
	}
	dup, refused, err := a.duplicate(c)
	switch {
	case err != nil:
		return AppendResult{}, err
	case refused != nil:
		return AppendResult{Err: refused}, nil
	case dup != nil:
		return *dup, nil
	}
	if refused, err = a.tombstoned(c); refused == nil && err == nil {
		refused, err = a.expect(c)
	}
	if refused != nil || err != nil {
		return AppendResult{Err: refused}, err
	}
	if len(c.Others) > 0 {
		return a.writeSeveral(c, raws)
	}
	h, err := a.head(c.Stream)
	if err != nil {
		return AppendResult{}, err
	}
	res := AppendResult{FirstVersion: h.count, FirstPosition: a.st.position + 1}
	a.number(h, c.Stream)
	a.o.tags.mu.Lock()
	for i := range c.Events {
		a.write(c, i, h, raws[i])
	}
	a.o.tags.mu.Unlock()
	res.Version, res.Position = h.count-1, a.st.position
	if a.st.trimmed > 0 {
		err = a.written(c.Stream, h)
	}
	return res, err
}

// writeSeveral appends the events to their streams, in the order of the request.
func (a *applier) writeSeveral(c *Append, raws [][]byte) (AppendResult, error) {
	heads := make([]*head, len(c.Others)+1)
	for i := range heads {
		var err error
		if heads[i], err = a.head(c.streamName(i)); err != nil {
			return AppendResult{}, err
		}
	}
	for i, h := range heads {
		a.number(h, c.streamName(i))
	}
	res := AppendResult{FirstPosition: a.st.position + 1, Streams: c.results()}
	a.o.tags.mu.Lock()
	for i := range c.Events {
		h := heads[c.streamOf(i)]
		a.write(c, i, h, raws[i])
		c.result(res.Streams, i, h.count-1, a.st.position)
	}
	a.o.tags.mu.Unlock()
	res.Position = a.st.position
	for i, h := range heads {
		if a.st.trimmed == 0 {
			break
		}
		if err := a.written(c.streamName(i), h); err != nil {
			return res, err
		}
	}
	return res, nil
}

// number gives a new stream its number.
func (a *applier) number(h *head, name string) {
	if h.count == 0 {
		a.st.streams++
		h.number = a.st.streams
		a.o.addName(name)
	}
}

// write appends event i of the command to its stream. The memtable's tag index is locked.
func (a *applier) write(c *Append, i int, h *head, raw []byte) {
	a.st.position++
	rec := appendRecord(a.o.room(len(raw)+recordOverhead), a.st.position, h, c.Time, raw)
	a.o.addEvent(rec, a.hashes[i], a.st.position, a.upgraded)
	a.o.unsynced += a.o.tags.add(a.st.position, &c.Events[i])
	h.push(a.st.position)
	if a.f.onAppend != nil {
		a.recordAppended(c.streamName(c.streamOf(i)))
	}
}

// recordAppended records the event that was just written, for OnAppend. Adjacent events of a stream are
// merged into one span.
func (a *applier) recordAppended(stream string) {
	p := a.st.position
	if n := len(a.appended); n > 0 && a.appended[n-1].last == p-1 && a.appended[n-1].term == a.term &&
		a.appended[n-1].stream == stream {
		a.appended[n-1].last = p
		return
	}
	a.appended = append(a.appended, span{a.term, stream, p, p})
}

// span is the range of positions that one append took. stream may share the entry's memory.
type span struct {
	term        uint64
	stream      string
	first, last uint64
}

// head returns the stream's head, which the batch may change. Its count is 0 when the stream does
// not exist.
func (a *applier) head(name string) (*head, error) {
	if h := a.heads[name]; h != nil {
		return &h.head, nil
	}
	from := a.o.heads[name]
	if from == nil && a.frozen != nil {
		from = a.frozen.heads[name]
	}
	if from == nil {
		d, err := a.disk()
		if err != nil {
			return nil, err
		}
		onDisk, err := d.head(name)
		if err != nil {
			return nil, err
		}
		from = &onDisk
	}
	var h *staged
	if n := len(a.spare); n > 0 {
		h, a.spare = a.spare[n-1], a.spare[:n-1]
	} else {
		h = new(staged)
	}
	h.number, h.count, h.path, h.was = from.number, from.count, append(h.path[:0], from.path...), from.count
	if a.heads == nil {
		a.heads = make(map[string]*staged)
	}
	a.heads[name] = h
	a.noteAlias(name)
	return &h.head, nil
}

// staged is a head with the changes of the current batch.
type staged struct {
	head
	was uint64 // the stream's event count before the batch
}
