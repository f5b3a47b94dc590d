package dashboard

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// events sends open pages the parts that have changed, as server-sent events.
//
// For each client it keeps only the number of the state that the client has. So a slow client skips states
// and sees the latest, and a client that reconnects gets what has changed meanwhile.
type events struct {
	screen *screen
	boot   string // identifies this process, since state numbers restart with each process
	build  string // identifies the page's script and templates
	open   atomic.Int64
	pacing
}

// pacing holds the intervals and the timeout for updating an open page.
type pacing struct {
	look time.Duration // interval between checks for changes
	beat time.Duration // heartbeat interval; after two missed beats, page.js shows the page as not live
	send time.Duration // a client that accepts no data for this long is dropped
}

var usualPacing = pacing{look: 250 * time.Millisecond, beat: 5 * time.Second, send: 10 * time.Second}

// maxOpen bounds the open pages to which a node sends live updates.
const maxOpen = 500

func (e *events) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if e.open.Add(1) > maxOpen {
		e.open.Add(-1)
		http.Error(w, "too many pages are open at this node; open that of another node, or reload this one",
			http.StatusServiceUnavailable)
		return
	}
	defer e.open.Add(-1)
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // so that proxies do not buffer
	have := e.known(cmp.Or(r.Header.Get("Last-Event-ID"), r.FormValue("after")))
	out := http.NewResponseController(w)
	tick := time.NewTicker(e.look)
	defer tick.Stop()
	var last time.Time
	for {
		parts, seq, err := e.screen.look()
		if err != nil {
			return // the page then shows that it is not live
		}
		var message bytes.Buffer
		if now := time.Now(); now.Sub(last) >= e.beat {
			fmt.Fprintf(&message, "retry: 1000\nevent: beat\ndata: {\"build\":%q,\"now\":%d}\n\n",
				e.build, now.UnixMilli())
			last = now
		}
		if seq != have {
			message.WriteString("event: parts\nid: " + e.id(seq) + "\ndata: ")
			encodeNewer(&message, parts, have)
			message.WriteString("\n\n")
			have = seq
		}
		if message.Len() > 0 {
			// Cannot fail: all connections of this server support deadlines.
			out.SetWriteDeadline(time.Now().Add(e.send))
			if _, err := w.Write(message.Bytes()); err != nil {
				return
			}
			if out.Flush() != nil {
				return
			}
		}
		select {
		case <-tick.C:
		case <-r.Context().Done():
			return
		}
	}
}

// id returns an event id for a state, which a later process will not mistake for its own.
func (e *events) id(seq uint64) string { return e.boot + "." + strconv.FormatUint(seq, 10) }

// known returns the state number in an event id from a page, or 0 if this process did not issue the id.
func (e *events) known(id string) uint64 {
	boot, number, _ := strings.Cut(id, ".")
	seq, err := strconv.ParseUint(number, 10, 64)
	if err != nil || boot != e.boot {
		return 0
	}
	return seq
}

// encodeNewer writes the parts that have changed since a state, as JSON in one line.
func encodeNewer(to *bytes.Buffer, parts []part, since uint64) {
	newer := make([]part, 0, len(parts))
	for _, p := range parts {
		if p.seq > since {
			newer = append(newer, p)
		}
	}
	enc := json.NewEncoder(to)
	enc.SetEscapeHTML(false)
	enc.Encode(newer) // cannot fail: it writes strings to a buffer
	to.Truncate(to.Len() - 1)
}
