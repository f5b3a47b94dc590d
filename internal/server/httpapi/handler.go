package httpapi

import (
	_ "embed"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

const specPath = "/v1/openapi.json"

//go:embed openapi.json
var spec []byte

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h["Cache-Control"], h["X-Content-Type-Options"], h["Vary"] = []string{"no-store"},
		[]string{"nosniff"}, []string{"Origin"}
	if err := s.origins.admit(r, h); err != nil {
		s.refuse(w, r, api.Subject{}, err)
		return
	}
	switch {
	case r.Method == http.MethodOptions:
		preflight(w, r)
	case (r.URL.Path == specPath || r.URL.Path == "/openapi.json") &&
		(r.Method == http.MethodGet || r.Method == http.MethodHead):
		s.reply(w, http.StatusOK, spec)
	default:
		x := &exchange{server: s}
		if err := s.serve(x, w, r); err != nil {
			s.refuse(w, r, x.asked, err)
		}
	}
}

// serve replies, unless it returns an error.
func (s *Server) serve(x *exchange, w http.ResponseWriter, r *http.Request) (err *api.Error) {
	streams := false
	defer func() {
		if !streams {
			x.end()
		}
	}()
	if x.subject, x.asked, err = subjectOf(s.subjects, r.URL.Path); err != nil {
		return err
	}
	if err := checkMethod(r.Method, x.asked, w.Header()); err != nil {
		return err
	}
	if s.connections.Load() > s.mostConnections {
		w.Header().Set("Connection", "close")
		return api.ErrOverloaded.With("node %s has %d HTTP connections, which is its limit; nothing was written; "+
			"reuse connections, or use another node", s.cfg.Name, s.mostConnections)
	}
	parameters, failed := url.ParseQuery(r.URL.RawQuery)
	if failed != nil {
		return api.ErrBadRequest.With("the parameters cannot be read: %v; percent-encode their values", failed)
	}
	inURL, resume := take(parameters, tokenParameter), take(parameters, resumeParameter)
	if err := x.connect(r, inURL); err != nil {
		w.Header().Set("Connection", "close") // an unidentified client keeps no connection
		return err
	}
	if err := x.caller.authorize(x.asked); err != nil {
		s.cfg.Node.NoteForbidden(x.caller.name(), x.asked)
		return err
	}
	payload, err := x.payload(r, parameters)
	if err != nil {
		return err
	}
	if acceptsStream(r.Header) && (follows(x.asked) || !strings.Contains(r.Header.Get("Accept"), ",")) {
		if id := r.Header.Get("Last-Event-ID"); id != "" {
			resume = id
		}
		err = x.follow(w, r, payload, resume)
		streams = err == nil
		return err
	}
	if resume != "" {
		return api.ErrBadRequest.With("%s resumes a stream; send Accept: %s", resumeParameter, eventStream)
	}
	if x.header, err = headersOf(r.Header, payload); err != nil {
		return err
	}
	if x.header["expected-version"] != nil && x.asked.Class != api.ClassRead && !expects(x.asked) {
		return api.ErrBadRequest.With("%s.%s has no version to compare; nothing was written; "+
			"leave the header Expected-Version out", x.asked.Class, x.asked.Verb)
	}
	reply, err := x.ask(r.Context(), payload, waitOf(x.asked, payload))
	if err != nil {
		return err
	}
	status := http.StatusOK
	if code, failed := strconv.Atoi(reply.Header.Get(api.HeaderErrorCode)); failed == nil {
		status = code
		adviseOf(form.ErrorOf(reply.Data), w.Header())
	}
	s.reply(w, status, reply.Data)
	return nil
}

func checkMethod(method string, s api.Subject, reply http.Header) *api.Error {
	allowed := []string{http.MethodPost}
	if s.Class == api.ClassRead {
		allowed = []string{http.MethodGet, http.MethodPost}
	}
	if slices.Contains(allowed, method) {
		return nil
	}
	reply.Set("Allow", strings.Join(allowed, ", "))
	return api.ErrMethod.With("%s.%s takes %s, not %.20s; nothing was written",
		s.Class, s.Verb, strings.Join(allowed, " or "), method)
}

// take removes a parameter, and returns its value.
func take(parameters url.Values, name string) string {
	defer delete(parameters, name)
	return parameters.Get(name)
}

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
			if !x.body.grow(x.server.bodies, x.caller.share(), size-len(body)) {
				return nil, api.ErrOverloaded.With("node %s is receiving too many large requests; "+
					"nothing was written; send fewer at once", x.server.cfg.Name)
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

// refuse replies with an error of the API itself, in the form that the node's errors have.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, asked api.Subject, err *api.Error) {
	body, _ := form.Failure(asked, err)
	if err.Retryable() && acceptsStream(r.Header) && fromBrowser(r) { // an EventSource gives up at any status but 200
		w.Header().Set("Content-Type", eventStream)
		s.write(w, http.StatusOK, appendError([]byte(streamBegins), body))
		return
	}
	adviseOf(err, w.Header())
	s.reply(w, err.Code, body)
}

// adviseOf sets the HTTP headers that correspond to the error, which may be nil.
func adviseOf(err *api.Error, reply http.Header) {
	switch {
	case err == nil:
	case err.Code == http.StatusUnauthorized:
		reply.Set("WWW-Authenticate", `Bearer realm="quorate"`)
	case err.RetryAfterMS > 0:
		reply.Set("Retry-After", strconv.FormatInt((err.RetryAfterMS+999)/1000, 10))
	}
}

// reply sends a JSON response. It appends a line break, for terminals.
func (s *Server) reply(w http.ResponseWriter, status int, body []byte) {
	w.Header()["Content-Type"] = []string{"application/json"}
	s.write(w, status, body, []byte("\n"))
}

func (s *Server) write(w http.ResponseWriter, status int, parts ...[]byte) {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	w.Header()["Content-Length"] = []string{strconv.Itoa(size)}
	if s.serving.Err() != nil {
		w.Header().Set("Connection", "close")
	}
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(replyTime))
	w.WriteHeader(status)
	for _, part := range parts {
		w.Write(part) // a client that has gone needs no reply
	}
}
