package feed

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
)

// streamAPI sends JetStream API requests for one stream. nats.go is unsuitable here: it drops settings that
// it does not know, and it reads messages by direct get, which a mirror or a lagging replica may answer.
type streamAPI struct {
	conn         *nats.Conn
	prefix, name string
}

func newStreamAPI(js jetstream.JetStream, name string) streamAPI {
	prefix := cmp.Or(js.Options().APIPrefix, jetstream.DefaultAPIPrefix)
	if domain := js.Options().Domain; domain != "" {
		prefix = "$JS." + domain + ".API"
	}
	return streamAPI{conn: js.Conn(), prefix: strings.TrimSuffix(prefix, "."), name: name}
}

// streamInfo is JetStream's description of a stream.
type streamInfo struct {
	Config  streamConfig          `json:"config"`
	State   jetstream.StreamState `json:"state"`
	Created time.Time             `json:"created"`
	Cluster struct {
		Name   string `json:"name"`
		Leader string `json:"leader"`
	} `json:"cluster"`
}

// call sends an API request and waits up to answerWait. A refusal is returned as a *jetstream.APIError.
func call[T any](ctx context.Context, a streamAPI, verb string, request any) (*T, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	m, err := a.conn.RequestWithContext(ctx, a.prefix+".STREAM."+verb+"."+a.name, body)
	if err != nil {
		return nil, err
	}
	if err := refusalIn(m.Data); err != nil {
		return nil, err
	}
	answer := new(T)
	return answer, json.Unmarshal(m.Data, answer)
}

// refusalIn returns the error that an answer of JetStream holds, or nil.
func refusalIn(answer []byte) error {
	var r struct {
		Error *jetstream.APIError `json:"error"`
	}
	if err := json.Unmarshal(answer, &r); err != nil {
		return fmt.Errorf("the answer is not JetStream's: %w", err)
	}
	if r.Error != nil {
		return r.Error
	}
	return nil
}

// info describes the stream. If filter is not empty, it also counts the messages of each matching subject.
func (a streamAPI) info(ctx context.Context, filter string) (*streamInfo, error) {
	return a.infoFrom(ctx, filter, 0)
}

func (a streamAPI) infoFrom(ctx context.Context, filter string, offset int) (*streamInfo, error) {
	return call[streamInfo](ctx, a, "INFO", struct {
		Filter string `json:"subjects_filter,omitempty"`
		Offset int    `json:"offset,omitempty"`
	}{filter, offset})
}

// subjects lists the stream's subjects that match the filter.
func (a streamAPI) subjects(ctx context.Context, filter string) (all []string, _ error) {
	for {
		// Pages overlap, since subjects before the offset may expire meanwhile.
		info, err := a.infoFrom(ctx, filter, len(all)/maxListed*(maxListed/10*9))
		if err != nil {
			return nil, err
		}
		all = slices.AppendSeq(all, maps.Keys(info.State.Subjects))
		if len(info.State.Subjects) < maxListed {
			return all, nil
		}
	}
}

func (a streamAPI) create(ctx context.Context, config jetstream.StreamConfig) (*streamInfo, error) {
	return call[streamInfo](ctx, a, "CREATE", config)
}

func (a streamAPI) update(ctx context.Context, config settings) (*streamInfo, error) {
	return call[streamInfo](ctx, a, "UPDATE", config)
}

// purge removes a subject's messages up to the sequence upTo, or all if that is 0, and returns their number.
func (a streamAPI) purge(ctx context.Context, subject string, upTo uint64) (uint64, error) {
	request := jetstream.StreamPurgeRequest{Subject: subject}
	if upTo > 0 {
		request.Sequence = upTo + 1
	}
	answer, err := call[struct {
		Purged uint64 `json:"purged"`
	}](ctx, a, "PURGE", request)
	if err != nil {
		return 0, err
	}
	return answer.Purged, nil
}

// messageQuery selects the message at Sequence or, with NextOf, the first one from there on that
// matches this filter.
type messageQuery struct {
	Sequence uint64 `json:"seq"`
	NextOf   string `json:"next_by_subj,omitempty"`
}

// message is a stored message.
type message struct {
	subject  string
	sequence uint64
	header   nats.Header
	data     []byte
}

// isFed reports whether a feed published the message at this very sequence.
func (m *message) isFed() bool {
	return m.position() > 0 && m.header.Get(jetstream.ExpectedLastSeqHeader) == decimal(m.sequence-1)
}

// isCopyOf reports whether both messages have the same event.
func (m *message) isCopyOf(other *nats.Msg) bool {
	return m.subject == other.Subject && m.has(headerID, other.Header.Get(headerID)) &&
		m.has("ce-time", other.Header.Get("ce-time"))
}

// has reports whether the header has the text, apart from the space around it, which NATS drops.
func (m *message) has(name, text string) bool {
	return strings.TrimSpace(m.header.Get(name)) == strings.TrimSpace(text)
}

// hasEvent reports whether the message has the event or a copy of it, whose time and white space may differ. An event
// that is written again after a loss may have the same id.
func (m *message) hasEvent(e *api.Event) bool {
	return m.has(headerID, e.ID) && m.has("ce-type", e.Type) &&
		(bytes.Equal(m.data, e.Body()) || isSameJSON(m.data, e.Body()))
}

func isSameJSON(a, b []byte) bool {
	var compactA, compactB bytes.Buffer
	return json.Compact(&compactA, a) == nil && json.Compact(&compactB, b) == nil &&
		bytes.Equal(compactA.Bytes(), compactB.Bytes())
}

func (m *message) position() uint64 { return number(m.header.Get(headerPosition)) }

// message reads a message from the stream's leader. It returns nil if there is no such message.
func (a streamAPI) message(ctx context.Context, q messageQuery) (*message, error) {
	answer, err := call[struct {
		Message struct {
			Subject  string `json:"subject"`
			Sequence uint64 `json:"seq"`
			Header   []byte `json:"hdrs"`
			Data     []byte `json:"data"`
		} `json:"message"`
	}](ctx, a, "MSG.GET", q)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	m := &message{subject: answer.Message.Subject, sequence: answer.Message.Sequence, data: answer.Message.Data}
	m.header, _ = nats.DecodeHeadersMsg(answer.Message.Header) // other programs' headers may be missing or invalid
	return m, nil
}

// isRemote reports whether answers may cross a leaf node's connection. The leaf closes that
// connection, for all its clients, when a message exceeds max_payload.
func (a streamAPI) isRemote(info *streamInfo) bool {
	c := info.Cluster
	return c.Leader != a.conn.ConnectedServerName() && (c.Name == "" || c.Name != a.conn.ConnectedClusterName())
}

// isReadable reports whether the answer to a read of a message of this size fits into max_payload. The answer
// holds the message in base64, plus its subject.
func (a streamAPI) isReadable(size int) bool {
	return int64(size/3*4+subjectBytes) <= a.conn.MaxPayload()
}

// subjectBytes bounds the size of a subject in an answer. JSON escapes some characters as six bytes.
const subjectBytes = 4096
