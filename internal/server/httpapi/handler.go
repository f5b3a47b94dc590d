package httpapi

import (
	"cmp"
	_ "embed"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/natsbus/form"
)

const specPath = "/v1/openapi.json"

//go:embed openapi.json
var spec []byte

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if c, is := r.Context().Value(countedKey{}).(*counted); is {
		c.handled.Store(true)
	}
	h := w.Header()
	h["Cache-Control"], h["X-Content-Type-Options"], h["Vary"] = []string{"no-store"},
		[]string{"nosniff"}, []string{"Origin"}
	foreign := cmp.Or(admitOrigin(s.cfg.Origins, r, h), admitCredentials(s.cfg.Origins, r, h))
	switch {
	case r.Method == http.MethodOptions && r.RequestURI == "*": // a health check; net/http's own handler does not judge
		noteJudged(r, false)
	case (r.URL.Path == specPath || r.URL.Path == "/openapi.json") &&
		(r.Method == http.MethodGet || r.Method == http.MethodHead):
		noteJudged(r, false)
		s.reply(w, http.StatusOK, spec)
	case foreign != nil:
		s.refuse(w, r, api.Subject{}, foreign)
	case r.Method == http.MethodOptions && !isHandshake(r):
		noteJudged(r, false)
		s.preflight(w, r)
	default:
		x := &exchange{server: s}
		defer x.end()
		if err := s.serve(x, w, r); err != nil {
			s.refuse(w, r, x.asked, err)
		}
	}
}

// serve replies, unless it returns an error.
func (s *Server) serve(x *exchange, w http.ResponseWriter, r *http.Request) (err *api.Error) {
	if n := strings.Count(r.URL.RawQuery, "&") + 1; n > maxParameters {
		return api.ErrBadRequest.With("the URL has %d parameters; at most %d are allowed; use POST", n, maxParameters)
	}
	parameters, failed := url.ParseQuery(r.URL.RawQuery)
	if failed != nil {
		return api.ErrBadRequest.With("the parameters cannot be read: %v; percent-encode their values", failed)
	}
	path, err := withName(r.URL.Path, parameters)
	if err != nil {
		return err
	}
	if x.subject, x.asked, err = subjectOf(s.subjects, path); err != nil {
		return err
	}
	if err := checkMethod(r, x.asked, w.Header()); err != nil {
		return err
	}
	inURL, err := tokenOf(parameters)
	if err != nil {
		return err
	}
	if err := x.admit(r, inURL); err != nil {
		w.Header().Set("Connection", "close") // a client that is not admitted keeps no connection
		return err
	}
	x.conn = nodetls.ConnOf(r.Context())
	defer s.connections.use(x.conn, x.share)()
	resume, err := resumptionOf(r.Header, parameters)
	if err != nil {
		return err
	}
	payload, err := x.payload(r, parameters)
	if err != nil {
		return err
	}
	if isHandshake(r) {
		return x.consent(w, r)
	}
	if err := checkTrailers(r, x.asked); err != nil {
		return err
	}
	structure := structureOf(r, payload)
	err = x.decode(structure, func() (err *api.Error) {
		if x.header, err = headersOf(r.Header, x.asked, payload); err == nil {
			x.mustExist, x.warning = x.header[form.MustExist] != nil, x.warningOf(r, parameters, payload)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := x.checkIncarnation(); err != nil {
		return err
	}
	if x.caller.ofStreams() {
		err := x.decode(max(len(payload), structure), func() (err *api.Error) {
			payload, err = x.narrow(payload)
			return err
		})
		if err != nil {
			return x.refused(err)
		}
	}
	streams := prefersStream(r.Header) && (follows(x.asked) || !strings.Contains(r.Header.Get("Accept"), ","))
	if streams {
		x.streams = true
		decoded, err := x.reserveDecoded(&nats.Msg{Data: payload})
		if err != nil {
			return err
		}
		defer decoded.free()
		resume.narrow, resume.secret = x.caller.ofStreams(), s.cfg.Node.ClusterID()
		var at *cursor
		err = x.decode(len(payload), func() (err *api.Error) {
			at, err = newCursor(x.asked, payload, resume)
			return err
		})
		if err != nil {
			return err
		}
		at.dialect = dialectOf(r, resume)
		if r.Method == http.MethodHead {
			return x.probe(w, r, at)
		}
		x.warning = form.Join(x.warning, at.warningOfStart(), form.WarningFor(&at.request, payload))
		return x.follow(w, r, at, slotsFor(r, payload))
	}
	if resume.lastID != "" && (r.Header["Last-Event-Id"] == nil || follows(x.asked)) {
		return api.ErrBadRequest.With("a last event id resumes a stream; send Accept: %s", eventStream)
	}
	return x.relay(w, r, payload)
}

// fewRequests is how many requests of a store may be under way before its fetches get a link of their own.
const fewRequests = 8

// admit identifies the caller, checks its token, and takes a request from its share.
func (x *exchange) admit(r *http.Request, inURL string) *api.Error {
	if err := x.connect(r, inURL, ""); err != nil {
		return err
	}
	if err := x.caller.authorize(x.asked); err != nil {
		return x.refused(err)
	}
	s := x.server
	s.logWarning(x.caller)
	x.share = s.shareOf(x.caller, x.asked)
	used, ok := s.requests.Acquire(x.share, 1)
	if !ok {
		return api.ErrOverloaded.With("node %s has too many HTTP requests of this user and store under way; "+
			"nothing was written; send fewer at once, or use another node", s.cfg.Name)
	}
	x.slot = holding{s.requests, x.share, 1}
	// A leader on another node cannot see a link's backlog, so many fetches could overrun the one that stores share.
	if x.asked.IsFetch() && x.asked.Store != api.ClusterStore && used > fewRequests && s.hasShare(x.caller, x.asked) {
		x.disconnect()
		return x.connect(r, inURL, x.asked.Store)
	}
	return nil
}

// refused counts and logs the error if the token does not allow the request. It returns the error.
func (x *exchange) refused(err *api.Error) *api.Error {
	if errors.Is(err, api.ErrForbidden) {
		x.server.cfg.Node.NoteForbidden(x.caller.name(), x.asked)
	}
	return err
}

// relay passes the request to the node, and its reply to the client.
func (x *exchange) relay(w http.ResponseWriter, r *http.Request, payload []byte) *api.Error {
	if err := x.checkNotDeleted(r.Context(), payload); err != nil {
		return cmp.Or(failedPrecondition(r.Header, err), err)
	}
	reply, err := x.ask(r.Context(), payload)
	if err != nil {
		return err
	}
	status := http.StatusOK
	if code, failed := strconv.Atoi(reply.Header.Get(api.HeaderErrorCode)); failed == nil {
		refusal := form.ErrorOf(reply.Data)
		var reworded *api.Error
		if x.mustExist && refusal != nil {
			reworded = withoutMustExist(x.asked.Name, refusal)
		}
		if err := cmp.Or(failedPrecondition(r.Header, cmp.Or(reworded, refusal)), reworded); err != nil {
			return err
		}
		status = code
		adviseOf(refusal, w.Header())
	} else {
		withoutBody := isAppend(x.asked) && (prefersReply(r.Header) || form.IsOfEmptyBatch(reply.Data))
		if x.warning != "" {
			reply.Data, reply.Header = form.WithWarning(reply.Data, reply.Header, x.warning)
		}
		if x.selection != nil {
			reply.Data = form.WithField(reply.Data, "selection", hex.EncodeToString(x.selection[:8]))
		}
		warn(w.Header(), reply.Header.Get(api.HeaderWarning))
		if withoutBody {
			x.logUnread(reply.Header.Get(api.HeaderWarning))
			x.server.write(w, http.StatusAccepted)
			return nil
		}
	}
	if x.asked.IsFetch() {
		x.deliver(w, r, status, reply)
	} else {
		x.server.reply(w, status, reply.Data)
	}
	return nil
}

func checkMethod(r *http.Request, s api.Subject, reply http.Header) *api.Error {
	allowed := []string{http.MethodPost}
	if s.Class == api.ClassRead {
		allowed = []string{http.MethodGet, http.MethodHead, http.MethodPost}
	}
	if slices.Contains(allowed, r.Method) || isHandshake(r) && isAppend(s) {
		return nil
	}
	reply.Set("Allow", strings.Join(allowed, ", "))
	return api.ErrMethod.With("%s.%s takes %s, not %.20s; nothing was written",
		s.Class, s.Verb, strings.Join(allowed, " or "), r.Method)
}

// refuse replies with an error of the API itself, in the form that the node's errors have.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, asked api.Subject, err *api.Error) {
	noteJudged(r, true)
	body, _ := form.Failure(asked, err)
	// An EventSource gives up at any status but 200.
	if err.Retryable() && follows(asked) && prefersStream(r.Header) && fromBrowser(r) &&
		r.Method != http.MethodHead {
		w.Header().Set("Content-Type", eventStream)
		s.write(w, http.StatusOK, appendError([]byte(streamBegins), body))
		return
	}
	adviseOf(err, w.Header())
	defer discardLargeBody(w, r)()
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
	s.send(w, status, parts...)
}

// send is write without Content-Length. Every reply to a request that is admitted must pass through it, unless it
// is a stream, or its client could keep a connection of a full server.
func (s *Server) send(w http.ResponseWriter, status int, parts ...[]byte) {
	if s.serving.Err() != nil || s.connections.isFull() {
		w.Header().Set("Connection", "close")
	}
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(replyTime))
	w.WriteHeader(status)
	for _, part := range parts {
		w.Write(part) // a client that has gone needs no reply
	}
}
