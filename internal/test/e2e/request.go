package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// RequestTimeout is how long Call waits for a reply.
const RequestTimeout = 8 * time.Second

// Request sends one plain NATS request, as any client in any language would, and returns the reply or its error.
func Request[T any](t testing.TB, nc *nats.Conn, subject, payload string, headers ...string) (*T, *api.Error) {
	t.Helper()
	m := RequestMsg(t, nc, subject, payload, headers...)
	var head api.Reply
	if err := json.Unmarshal(m.Data, &head); err != nil {
		t.Fatalf("%s: reply %q: %v", subject, m.Data, err)
	}
	if head.Type == "" {
		t.Errorf("%s: the reply has no type: %s", subject, m.Data)
	}
	if head.Error != nil {
		if got := m.Header.Get(api.HeaderErrorCode); got != fmt.Sprint(head.Error.Code) {
			t.Errorf("%s: header %s is %q, the payload says %d", subject, api.HeaderErrorCode, got, head.Error.Code)
		}
		if m.Header.Get(api.HeaderError) == "" || head.Error.Description == "" {
			t.Errorf("%s: the error says nothing: %s", subject, m.Data)
		}
		return nil, head.Error
	}
	var v T
	if err := json.Unmarshal(m.Data, &v); err != nil {
		t.Fatalf("%s: reply %q: %v", subject, m.Data, err)
	}
	return &v, nil
}

// RequestMsg sends one request and returns the raw reply. Headers are pairs of name and value.
func RequestMsg(t testing.TB, nc *nats.Conn, subject, payload string, headers ...string) *nats.Msg {
	t.Helper()
	m := nats.NewMsg(subject)
	m.Data = []byte(payload)
	for i := 0; i+1 < len(headers); i += 2 {
		m.Header.Add(headers[i], headers[i+1])
	}
	reply, err := nc.RequestMsg(m, testcluster.Patience)
	if err != nil {
		t.Fatalf("%s: %v", subject, err)
	}
	return reply
}

// WantError returns an error unless got matches the wanted error.
func WantError(got *api.Error, want *api.Error) error {
	if got == nil {
		return fmt.Errorf("there is no error, wanted %s", want.Name)
	}
	if !errors.Is(got, want) {
		return fmt.Errorf("the error is %v, wanted %s", got, want.Name)
	}
	return nil
}

// Call sends one request. It returns the error in the reply, or an error if there was no reply.
func Call(nc *nats.Conn, subject, payload string, into any) error {
	m, err := nc.Request(subject, []byte(payload), RequestTimeout)
	if err != nil {
		return err
	}
	var head api.Reply
	if err := json.Unmarshal(m.Data, &head); err != nil {
		return err
	}
	if head.Error != nil {
		return head.Error
	}
	return json.Unmarshal(m.Data, into)
}

// Answered returns a function that ends the test if a request has failed.
func Answered(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Patiently returns a context that ends after testcluster.Patience, or with the test.
func Patiently(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
	t.Cleanup(cancel)
	return ctx
}

// Ask sends a request and returns the error in its reply.
func Ask(t testing.TB, nc *nats.Conn, m *nats.Msg) error {
	t.Helper()
	answer, err := nc.RequestMsg(m, testcluster.Patience)
	if err != nil {
		t.Fatalf("%s: %v", m.Subject, err)
	}
	var reply api.Reply
	if err := json.Unmarshal(answer.Data, &reply); err != nil {
		t.Fatalf("%s: %v", m.Subject, err)
	}
	if reply.Error == nil {
		return nil
	}
	return reply.Error
}
