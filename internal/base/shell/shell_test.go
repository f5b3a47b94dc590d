package shell

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const day = 24 * time.Hour

func TestDurations(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"30s": 30 * time.Second, "0": 0, "-5m": -5 * time.Minute, "1.5h": 90 * time.Minute, "30d": 30 * day,
		"2w": 14 * day, "1y": 365 * day, "30D": 30 * day, "15S": 15 * time.Second, "1h30m": 90 * time.Minute,
		"1d12h": 36 * time.Hour, "90 days": 90 * day, "1 week, 2 days": 9 * day, "1 hour and 5 min": 65 * time.Minute,
		"0.5d": 12 * time.Hour, "-1d": -day, "1_000d": 1000 * day,
	} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%q: %v, %v; wanted %v", text, got, err, want)
		}
	}
	for text, says := range map[string]string{
		"30": "has no unit", "1,5h": "has no unit", "5M": "months", "2 months": "months", "3x": "no unit x",
		"": "not a length", "d": "not a length", "400y": "292 years", "30d x": "not a length",
	} {
		if got, err := ParseDuration(text); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %v, %v; wanted %q", text, got, err, says)
		}
	}
	for d, want := range map[time.Duration]string{30 * day: "30d", 36 * time.Hour: "1d12h0m0s", time.Hour: "1h0m0s"} {
		if got := Days(d); got != want {
			t.Errorf("%v: %s", d, got)
		}
		if back, err := ParseDuration(Days(d)); back != d || err != nil {
			t.Errorf("%s is read as %v, %v", Days(d), back, err)
		}
	}
}

func TestNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"1000": "1000", "1_000": "1000", "10k": "10000", "2M": "2000000", "1.5k": "1500", "010": "10", "0x10": "16",
		"-1": "-1", "+3": "3", "18446744073709551615": "18446744073709551615",
	} {
		if got, err := parseNumber(text, countUnits, countForms); err != nil || got.String() != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"5": "5", "10GB": "10000000000", "10 MB": "10000000", "10g": "10000000000", "10GiB": "10737418240",
		"10Gi": "10737418240", "1.5 KiB": "1536", "64kb": "64000", "3 bytes": "3", "0": "0",
	} {
		if got, err := parseNumber(text, byteUnits, sizeForms); err != nil || got.String() != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "x", "1,000", "1.000.000", "1.5", "10GB", "--1", "1 2", "1e3", "ten"} {
		if got, err := parseNumber(text, countUnits, countForms); err == nil || !strings.Contains(err.Error(), "1000") {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestAddresses(t *testing.T) {
	const usual = "127.0.0.1:4222"
	for text, want := range map[string]string{
		"10.0.0.1:6": "10.0.0.1:6", ":4223": ":4223", "localhost": "localhost:4222",
		"4223": "127.0.0.1:4223", "::1": "[::1]:4222", "[::1]": "[::1]:4222", "[::1]:5": "[::1]:5",
		"nats://n1": "n1:4222", "NATS://n1:7/": "n1:7", "*:4222": ":4222", "2001:db8::5": "[2001:db8::5]:4222",
		"1:2:3:4:5:6:7:8:4222": "[1:2:3:4:5:6:7:8]:4222", "n1:0": "n1:0", "fe80::1%eth0": "[fe80::1%eth0]:4222",
	} {
		if got, err := ParseAddress(text, usual, "nats"); got != want || err != nil {
			t.Errorf("%q: %q, %v; wanted %q", text, got, err, want)
		}
	}
	for _, text := range []string{"a b:1", "n1:x", "n1:70000", "https://n1", "::1:4222", "[::1", "a:b:c", "n1/x"} {
		if got, err := ParseAddress(text, usual, "nats"); err == nil || !strings.Contains(err.Error(), text) ||
			!strings.Contains(err.Error(), "[") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"localhost": "nats://localhost:4222", "nats://n1": "nats://n1:4222", "tls://me:pw@n1:7": "tls://me:pw@n1:7",
		"::1": "nats://[::1]:4222", ":4223": "nats://127.0.0.1:4223", "wss://n1/nats": "wss://n1/nats",
		"http://127.0.0.1:8222": "", "nats://a%zz@n1": "", "ftp://n1": "",
	} {
		if got, err := ServerURL(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v; wanted %q", text, got, err, want)
		}
	}
}

// TestPaths: the beginning of a path is expanded as a shell would expand it, also in a file, in quotes and
// after --data=. A directory that an earlier version named ~ is still found.
func TestPaths(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	t.Setenv("BASE", "/srv")
	t.Chdir(t.TempDir())
	for text, want := range map[string]string{
		"~": home, "~/q": filepath.Join(home, "q"), "$BASE/q": "/srv/q", "${BASE}/q": "/srv/q",
		`"/var/lib/q"`: "/var/lib/q", " /var/q\r": "/var/q", "q/~": "q/~", "./~": "./~", "a b": "a b", "/x$y": "/x$y",
	} {
		if got, err := ParsePath(text); got != want || err != nil {
			t.Errorf("%q: %q, %v; wanted %q", text, got, err, want)
		}
	}
	for text, says := range map[string]string{"~nosuchuser/q": "./~nosuchuser", "$NOSUCH/q": "no variable NOSUCH"} {
		if got, err := ParsePath(text); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	if err := os.MkdirAll("~/old", 0o700); err != nil {
		t.Fatal(err)
	}
	if got, err := ParsePath("~/old"); got != "~/old" || err != nil {
		t.Errorf("data that is in a directory named ~: %q, %v", got, err)
	}
	write(t, filepath.Join(home, "old"), "")
	if got, err := ParsePath("~/old"); got != filepath.Join(home, "old") || err != nil {
		t.Errorf("both are there: %q, %v", got, err)
	}
}

func TestSimilar(t *testing.T) {
	names := []string{"orders", "invoices", "customers-eu"}
	for typed, want := range map[string]string{
		"order": "orders", "odrers": "orders", "Orders": "orders", "invoice": "invoices",
		"customers": "customers-eu", "x": "", "shipments": "", "": "",
	} {
		if got := similar(typed, names); got != want {
			t.Errorf("%q: %q, wanted %q", typed, got, want)
		}
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
