package httpapi

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/quorate/quorate/api"
)

// payload returns the request's body, or what its parameters stand for.
func (x *exchange) payload(r *http.Request, parameters url.Values) ([]byte, *api.Error) {
	if len(parameters) > 0 && x.asked.Class != api.ClassRead {
		return nil, api.ErrBadRequest.With("only reads take parameters; nothing was written; " +
			"put the fields into the body, and write a ? in a name as %%3F")
	}
	body, err := x.readBody(r)
	switch {
	case err != nil || len(parameters) == 0:
		return body, err
	case len(body) > 0:
		return nil, api.ErrBadRequest.With("the request has both parameters and a body; " +
			"put all fields into one of them")
	}
	verb, _ := api.FindVerb(x.asked)
	return payloadOf(messages[verb.Subject()].request, parameters)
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
