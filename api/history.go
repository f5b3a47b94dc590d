package api

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// History identifies the contents of a store. After a recovery, or once machines were restored from
// snapshots, a store can have other contents under the same incarnation, position and Raft index. It then has
// another History.
//
// It has the form EVENTS.KEYS. EVENTS identifies all events up to a position, and does not change when
// they are deleted or erased. KEYS identifies everything else, such as snapshots and acknowledgements,
// and is left out where only events are meant. The empty History is unknown.
type History string

// maxHistory bounds a History in a request.
const maxHistory = 128

// HistoryAt returns the History of the events up to a position. version is the version of the event at that
// position, and accepted is when the store accepted it, in Unix microseconds. All three are 0 for a store
// without events.
func HistoryAt(position, version uint64, accepted int64) History {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 24), position)
	b = binary.BigEndian.AppendUint64(b, version)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(b, uint64(accepted)))
	return History(hex.EncodeToString(sum[:8]))
}

// History returns the History of the store's events up to and including this one.
func (e *Event) History() History { return HistoryAt(e.Position, e.Version, e.Accepted().UnixMicro()) }

// Accepted returns when the store accepted the event, whatever time its writer gave it.
func (e *Event) Accepted() time.Time {
	if e.Taken.IsZero() {
		return e.Time
	}
	return e.Taken
}

// WithKeys returns the History of a store that has these events, and keys with this checksum.
func (h History) WithKeys(sum uint64) History {
	if h == "" {
		return ""
	}
	return History(fmt.Sprintf("%s.%016x", h.Events(), sum))
}

// KeySum returns the checksum of the keys. ok is false if the History has none.
func (h History) KeySum() (sum uint64, ok bool) {
	_, keys, _ := strings.Cut(string(h), ".")
	sum, err := strconv.ParseUint(keys, 16, 64)
	return sum, err == nil
}

// Events returns the part that identifies the events.
func (h History) Events() History {
	events, _, _ := strings.Cut(string(h), ".")
	return History(events)
}

// Same reports whether both are known and equal.
func (h History) Same(other History) bool { return h != "" && h == other }

// Differs reports whether both are known and not equal. If one is unknown, neither Same nor Differs
// is true.
func (h History) Differs(other History) bool { return h != "" && other != "" && h != other }
