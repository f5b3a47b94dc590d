package form

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Basis is what a write with the header Store-History was decided on. Each of Histories must be the store's at one of
// Points. A history is a hash that includes its position, so the request need not say which belongs to which.
type Basis struct {
	Histories []api.History
	Points    []replica.Point
}

// BasisOf returns the message's Basis, without points, or nil if it lacks the header.
func BasisOf(m *nats.Msg) (*Basis, *api.Error) {
	values := valuesOf(m.Header, api.HeaderHistory)
	if values == nil {
		return nil, nil
	}
	b := &Basis{}
	for text := range strings.SplitSeq(strings.Join(values, ","), ",") {
		h := api.History(strings.ToLower(strings.Trim(text, " \t\""))).Events()
		if h == api.NoHistory {
			continue
		}
		if raw, err := hex.DecodeString(string(h)); err != nil || len(raw) != 8 {
			return nil, api.ErrBadRequest.With("header Store-History has %.40q; nothing was written; "+
				"send the history of a read that goes forward, or none if that has no events", text)
		}
		b.Histories = append(b.Histories, h)
	}
	return b, nil
}

// AddVersion records that the write names a version of the stream. b may be nil.
func (b *Basis) AddVersion(stream string, version *int64) {
	if b != nil && version != nil && *version >= 0 {
		b.Points = append(b.Points, replica.Point{Stream: stream, At: uint64(*version)})
	}
}

func (b *Basis) addAppend(a *replica.Append) {
	if b != nil {
		b.Points, a.WithHistory = append(b.Points, a.Points()...), true
	}
}

// Header returns the value of the header.
func (b *Basis) Header() string {
	all := []string{api.NoHistory}
	for _, h := range b.Histories {
		all = append(all, string(h))
	}
	return strings.Join(all, ",")
}

// Disguise returns a history in a form from which a reader that lacks the key cannot compute the version and time of
// another stream's event. The results for two scopes cannot be compared.
func Disguise(key string, h api.History, scope []byte) api.History {
	if h == "" {
		return ""
	}
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write(append([]byte(h), scope...))
	return api.History(hex.EncodeToString(mac.Sum(nil)[:8]))
}
