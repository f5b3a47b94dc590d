package server

import (
	"strings"
	"testing"
)

// TestIsInbox: replies go to inboxes and nowhere else.
func TestIsInbox(t *testing.T) {
	b := &Server{cfg: Config{inboxes: []string{"_INBOX.", "_TEAM.in."}}}
	for subject, want := range map[string]bool{
		"_INBOX.abc": true, "_INBOX.abc.1": true, "_TEAM.in.x": true, "_INBOX.": false,
		"_INBOX": false, "_INBOXX.a": false, "es.orders.write.append.s": false, "_INBOX.*": false, "_INBOX.>": false,
		"_INBOX.a b": false, "": false, "$SYS.x": false,
	} {
		if got := b.IsInbox(subject); got != want {
			t.Errorf("%q: %v, want %v", subject, got, want)
		}
	}
}

// A configured inbox prefix is accepted with or without a trailing dot, and must not overlap the subjects
// that the cluster itself listens on.
func TestInboxes(t *testing.T) {
	for _, row := range []struct {
		more []string
		want string
	}{
		{nil, "_INBOX."}, {[]string{"ACME"}, "_INBOX. ACME."}, {[]string{"ACME.", "_R.x"}, "_INBOX. ACME. _R.x."},
		{[]string{""}, ""}, {[]string{"."}, ""}, {[]string{"a..b"}, ""}, {[]string{"a.>"}, ""},
		{[]string{"*"}, ""}, {[]string{"a b"}, ""}, {[]string{"es"}, ""}, {[]string{"es.orders"}, ""},
		{[]string{"$SYS"}, ""}, {[]string{"essex"}, "_INBOX. essex."},
	} {
		got, err := inboxes(row.more, "es")
		if (err != nil) != (row.want == "") || strings.Join(got, " ") != row.want {
			t.Errorf("%q: %q, %v; want %q", row.more, got, err, row.want)
		}
	}
	for inbox, taken := range map[string]bool{
		"acme": false, "acme.": false, "acme.es": false, "acme.es.orders": false,
		"acme.reply": true, "ac": true, "acme.e": true,
	} {
		if _, err := inboxes([]string{inbox}, "acme.es"); (err == nil) != taken {
			t.Errorf("under the prefix acme.es: %q: %v", inbox, err)
		}
	}
}
