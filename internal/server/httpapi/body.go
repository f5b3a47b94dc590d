package httpapi

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// eventarcParameter is added to a target's URL by Google's Eventarc.
const eventarcParameter = "__GCP_CloudEventsMode"

// payload returns the request's body, or what its parameters stand for.
func (x *exchange) payload(r *http.Request, parameters url.Values) ([]byte, *api.Error) {
	delete(parameters, eventarcParameter)
	if len(parameters) > 0 && x.asked.Class != api.ClassRead {
		return nil, api.ErrBadRequest.With("only reads take parameters; nothing was written; " +
			"put the fields into the body, and write a ? in a name as %%3F")
	}
	if len(parameters) == 0 {
		return x.readBody(r)
	}
	// The parsed parameters take much memory, so they are converted before the wait for a body.
	verb, _ := api.FindVerb(x.asked)
	var payload []byte
	wrong := x.decode(len(r.URL.RawQuery), func() (wrong *api.Error) {
		payload, wrong = payloadOf(messages[verb.Subject()].request, parameters)
		return wrong
	})
	if !x.body.reach(x.server.bodies, x.share, len(payload)) {
		return nil, x.errBodies()
	}
	switch body, err := x.readBody(r); {
	case err != nil:
		return nil, err
	case len(body) > 0:
		return nil, api.ErrBadRequest.With("the request has both parameters and a body; " +
			"put all fields into one of them")
	}
	return payload, wrong
}

// reserveDecoded takes from the budget what it needs to decode the request here, and to encode it again.
func (x *exchange) reserveDecoded(m *nats.Msg) (h holding, _ *api.Error) {
	size := 2*len(m.Data) + form.DecodedSize(m, x.asked)
	if x.body.n+size > x.server.mostBodies/2 { // no share is larger
		return h, api.ErrTooLarge.With("the request has more objects and list elements than this node has room for; " +
			"nothing was written; split it")
	}
	if !h.reach(x.server.bodies, x.share, size) {
		return h, x.errBodies()
	}
	return h, nil
}

// decode calls a function that decodes this many bytes. For many, it waits for its turn, so that one tenant's requests
// cannot keep another's from the processors. It gets its own goroutine, since deep nesting would leave the
// connection's with a stack of megabytes.
func (x *exchange) decode(size int, do func() *api.Error) (err *api.Error) {
	const small = 512
	if size <= small {
		return do()
	}
	if x.server.decoders.Await(x.link.open, x.share, 1) != nil {
		return errLinkClosed
	}
	defer x.server.decoders.Release(x.share, 1)
	var decoding sync.WaitGroup
	decoding.Go(func() { err = do() })
	decoding.Wait()
	return err
}

// structureOf returns at most how many levels and fields the request's JSON has, in its payload or elsewhere.
func structureOf(r *http.Request, payload []byte) int {
	n := bytes.Count(payload, []byte("[")) + bytes.Count(payload, []byte(":"))
	if form.IsUTF16(payload) {
		n = len(payload) // UTF-16 is converted first
	}
	for _, tags := range slices.Concat(r.Header["Tags"], r.Header["Ce-Tags"]) {
		n += len(tags)
	}
	return n + len(r.URL.RawQuery)
}

// readBody takes memory from the budget as the body arrives, so a slow sender holds only about what it
// has sent.
func (x *exchange) readBody(r *http.Request) (body []byte, _ *api.Error) {
	tooLarge := func() *api.Error {
		return api.ErrTooLarge.With("the body has more than %d bytes; nothing was written; split it",
			api.MaxAppendRequest)
	}
	most := api.MaxAppendRequest + 1 // one extra byte, to detect a body that is too large
	switch encoding := r.Header.Get("Content-Encoding"); {
	case hasDroppedEncoding(r):
		return nil, api.ErrBadRequest.With("HTTP/1.0 has no Transfer-Encoding; nothing was written; " +
			"send Content-Length")
	case r.ContentLength == 0:
		return nil, nil
	case r.ContentLength > api.MaxAppendRequest:
		return nil, tooLarge()
	case encoding != "" && !strings.EqualFold(encoding, "identity"):
		return nil, api.ErrBadRequest.With("Content-Encoding %.40q is not supported; nothing was written; "+
			"send the body uncompressed", encoding)
	case r.ContentLength > 0:
		most = int(r.ContentLength) + 1
	}
	for len(body) <= api.MaxAppendRequest {
		if len(body) == cap(body) {
			size := min(max(2*len(body), 8<<10), most)
			if !x.body.reach(x.server.bodies, x.share, size) {
				return nil, x.errBodies()
			}
			body = append(make([]byte, 0, size), body...)
		}
		n, err := r.Body.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		switch {
		case err == io.EOF && len(body) <= api.MaxAppendRequest:
			return body, nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return nil, api.ErrSlowRequest.With("the request has not arrived within %v; nothing was written",
				requestTime)
		case err != nil && err != io.EOF:
			return nil, api.ErrBadRequest.With("the body is incomplete: %v; nothing was written", err)
		}
	}
	return nil, tooLarge()
}

func (x *exchange) errBodies() *api.Error {
	return api.ErrOverloaded.With("node %s is receiving too many large requests; "+
		"nothing was written; send fewer at once", x.server.cfg.Name)
}

// discardLargeBody is called before a refusal is written, and its result afterwards. Some clients read nothing until
// they have sent their whole body. If the connection were closed before that, they would see it break, and could
// not tell whether anything was written.
func discardLargeBody(w http.ResponseWriter, r *http.Request) (discard func()) {
	const buffered = 64 << 10 // the kernel takes this much without a read
	c := http.NewResponseController(w)
	if r.ContentLength >= 0 && r.ContentLength <= buffered || r.Header["Expect"] != nil || c.EnableFullDuplex() != nil {
		return func() {}
	}
	w.Header().Set("Connection", "close")
	return func() {
		if c.Flush() == nil && c.SetReadDeadline(time.Now().Add(discardTime)) == nil {
			io.CopyN(io.Discard, r.Body, mostDiscarded)
		}
	}
}
