package feed

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/client"
)

// This is the test vector of the Standard Webhooks libraries.
const (
	vectorSecret    = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	vectorSignature = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
)

func TestSecretsAsTheyAreSaved(t *testing.T) {
	for _, row := range []struct{ name, file, signature, refusal string }{
		{"plain", vectorSecret, vectorSignature, ""},
		{"without prefix", vectorSecret[6:], vectorSignature, ""},
		{"of Windows", "\ufeff\"" + vectorSecret + "\" \r\n\r\n", vectorSignature, ""},
		{"UTF-16", "\xff\xfe" + strings.Join(strings.Split(vectorSecret+"\r\n", ""), "\x00") + "\x00",
			vectorSignature, ""},
		{"two", vectorSecret + "\n" + vectorSecret, vectorSignature + " " + vectorSignature, ""},
		{"broken by base64", "whsec_" + strings.Repeat("A", 64) + "\n" + strings.Repeat("A", 22) + "==",
			"", "secret 2 is not"},
		{"short", vectorSecret[:30], "", "24 to 64 bytes"},
		{"empty", "\n", "", "no secret"},
		{"huge", strings.Repeat(vectorSecret, 1000), "", "the right file"},
	} {
		path := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(path, []byte(row.file), 0o600); err != nil {
			t.Fatal(err)
		}
		secrets, err := ReadSecrets(path)
		got := secrets.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`))
		if got != row.signature ||
			err != nil && (!strings.Contains(err.Error(), row.refusal) || strings.Contains(err.Error(), "MfKQ")) {
			t.Errorf("%s: got %q, %v; want %q, %q", row.name, got, err, row.signature, row.refusal)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	now := time.Unix(1614265330, 0).UTC()
	for header, want := range map[string]time.Duration{
		"": 0, "soon": 0, "-1": 0, "120": 2 * time.Minute, "99999999999999999999999": time.Hour,
		now.Add(time.Minute).Format(http.TimeFormat):  time.Minute,
		now.Add(-time.Minute).Format(http.TimeFormat): 0,
	} {
		if got := retryAfter(header, now); got != want {
			t.Errorf("%q: got %v, want %v", header, got, want)
		}
	}
}

func TestARequestWithoutAnAnswerMayStillTakeEffect(t *testing.T) {
	var server *httptest.Server
	server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Step") == "breaks" {
			server.Listener.Close()
			panic(http.ErrAbortHandler)
		}
	}))
	defer server.Close()
	to, _ := url.Parse(server.URL)
	r := &Receiver{url: to, transport: new(http.Transport)}
	for _, step := range []string{"succeeds", "breaks", "is refused"} {
		f := r.send(&http.Request{URL: to, Header: http.Header{"Step": {step}}})
		unknown := f != nil && errors.Is(f, client.ErrOutcomeUnknown)
		if (f == nil) != (step == "succeeds") || unknown != (step == "breaks") {
			t.Errorf("a request that %s gives %#v", step, f)
		}
	}
	for code, want := range map[int]bool{502: true, 504: true, 500: false, 503: false} {
		if got := errors.Is(r.judge(&http.Response{StatusCode: code}), client.ErrOutcomeUnknown); got != want {
			t.Errorf("after %d, the outcome is unknown: %t", code, got)
		}
	}
}
