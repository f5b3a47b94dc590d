package e2e

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// Visitor is a browser without JavaScript.
type Visitor struct {
	http.Client
	t      *testing.T
	At     string
	Header http.Header
}

// NewVisitor returns a visitor of the node's console, without cookies.
func NewVisitor(t *testing.T, n *testcluster.Node) *Visitor {
	jar, _ := cookiejar.New(nil) // New never fails
	return &Visitor{http.Client{Jar: jar}, t, "http://" + n.HTTP + "/console/", http.Header{}}
}

var notText = regexp.MustCompile(`(?s)<style>.*?</style>|<script>.*?</script>|<[^>]*>`)

// Ask returns a page, whose text must contain all the words, except that it must not contain those
// that begin with !.
func (v *Visitor) Ask(method, page, form string, status int, words ...string) string {
	v.t.Helper()
	r, err := http.NewRequestWithContext(v.t.Context(), method, v.At+page, strings.NewReader(form))
	Succeeds(v.t)(nil, err)
	r.Header, r.Host = v.Header.Clone(), v.Header.Get("Host")
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	res, err := v.Do(r)
	Succeeds(v.t)(nil, err)
	defer res.Body.Close()
	raw, err := io.ReadAll(res.Body)
	Succeeds(v.t)(nil, err)
	if res.StatusCode == status && len(words) == 0 {
		return string(raw)
	}
	text := strings.Join(strings.Fields(html.UnescapeString(notText.ReplaceAllString(string(raw), " "))), " ")
	if res.StatusCode != status {
		v.t.Errorf("%s %.99s: status %d, want %d: %.900s", method, page, res.StatusCode, status, text)
	}
	for _, w := range words {
		if part, not := strings.CutPrefix(w, "!"); strings.Contains(text, part) == not {
			v.t.Errorf("%s %.99s: want %q of: %.900s", method, page, w, text)
		}
	}
	return string(raw)
}

// Sees gets a page, and checks for status 200 and the words, as Ask does.
func (v *Visitor) Sees(page string, words ...string) string {
	v.t.Helper()
	return v.Ask("GET", page, "", http.StatusOK, words...)
}

// EventuallySees waits until a page has the text.
func (v *Visitor) EventuallySees(page, text string) {
	v.t.Helper()
	testcluster.Eventually(v.t, "the page says "+text, func() error {
		if got := v.Sees(page); !strings.Contains(got, text) {
			return fmt.Errorf("it says %.900s", strings.Join(strings.Fields(notText.ReplaceAllString(got, " ")), " "))
		}
		return nil
	})
}
