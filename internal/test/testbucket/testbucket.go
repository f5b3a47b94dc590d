// Package testbucket has services like S3 on loopback: a simulation that fails on demand, and a real one.
package testbucket

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// Name is the bucket that a Service has.
const Name = "backups"

const region = "us-east-1"

// A Fault handles a request in place of the service, which it may call.
type Fault func(w http.ResponseWriter, r *http.Request, service http.Handler)

// Service runs until its test ends.
type Service struct {
	URL   string
	fault atomic.Pointer[Fault]
}

// Start starts the simulation, with one empty bucket.
func Start(t testing.TB) *Service {
	backend, s := s3mem.New(), new(Service)
	if err := backend.CreateBucket(Name); err != nil {
		t.Fatal(err)
	}
	service := gofakes3.New(backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fault := s.fault.Load(); fault != nil && *fault != nil {
			(*fault)(w, r, service)
		} else {
			service.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	s.URL = server.URL
	return s
}

// Variables returns the environment in which a command reaches the service.
func (s *Service) Variables() []string {
	return []string{
		"AWS_ENDPOINT_URL_S3=" + s.URL, "AWS_REGION=" + region, "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test",
	}
}

// Getenv is os.Getenv for Variables.
func (s *Service) Getenv(name string) string {
	for _, v := range s.Variables() {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// Fail makes the fault handle all further requests. nil ends that.
func (s *Service) Fail(f Fault) { s.fault.Store(&f) }

// Refusing answers the requests of one method with an error of S3.
func Refusing(method string, status int, code string) Fault {
	return func(w http.ResponseWriter, r *http.Request, service http.Handler) {
		if r.Method != method {
			service.ServeHTTP(w, r)
			return
		}
		io.Copy(io.Discard, r.Body)
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>No.</Message></Error>", code)
	}
}

// LosingReplies carries out each upload, and closes the connection before the reply.
func LosingReplies(w http.ResponseWriter, r *http.Request, service http.Handler) {
	if r.Method != http.MethodPut {
		service.ServeHTTP(w, r)
		return
	}
	service.ServeHTTP(httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}

// Stalling answers nothing until the client gives up.
func Stalling(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
	io.Copy(io.Discard, r.Body) // only then does the server notice that the client has gone
	<-r.Context().Done()
}
