package cli

import (
	"bytes"
	"fmt"
	"io"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/alecthomas/kong"
)

const day = 24 * time.Hour

// TestOneMeaning: a value, valid or not, means the same in a flag, in a variable and in the file.
func TestOneMeaning(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	var c commandLine
	parser, err := newParser(&c, kong.Bind(&env{})) // shared by all rows, because it is slow to build
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		command []string
		flag    string
		text    string
		yaml    string // the form in the file, if it differs
		value   func(*commandLine) any
		want    any // nil if refused
	}{
		{[]string{"server"}, "data", "~/q",
			"", func(c *commandLine) any { return c.Server.Data }, filepath.Join(home, "q")},
		{[]string{"server"}, "data", "~", "", func(c *commandLine) any { return c.Server.Data }, home},
		{[]string{"server"}, "name", "007", "", func(c *commandLine) any { return c.Server.Name }, "007"},
		{[]string{"server"}, "name", " n1 ", `" n1 "`, func(c *commandLine) any { return c.Server.Name }, "n1"},
		{[]string{"server"}, "cluster-name", "2026-01-02",
			"", func(c *commandLine) any { return c.Server.ClusterName }, "2026-01-02"},
		{[]string{"server"}, "join", "a:1, b:2,",
			"", func(c *commandLine) any { return c.Server.Join }, []string{"a:1", "b:2"}},
		{[]string{"server"}, "join", "a b:2", "[a, 'b:2']",
			func(c *commandLine) any { return c.Server.Join }, []string{"a:6222", "b:2"}},
		{[]string{"server"}, "join", "nats://a,[::1]", `"nats://a,[::1]"`,
			func(c *commandLine) any { return c.Server.Join }, []string{"a:6222", "[::1]:6222"}},
		{[]string{"server"}, "listen", ":4222", "", func(c *commandLine) any { return c.Server.Listen }, ":4222"},
		{[]string{"server"}, "listen", "4223",
			"", func(c *commandLine) any { return c.Server.Listen }, "127.0.0.1:4223"},
		{[]string{"server"}, "raft-listen", "localhost",
			"", func(c *commandLine) any { return c.Server.RaftListen }, "localhost:7222"},
		{[]string{"server"}, "http", "off", "", func(c *commandLine) any { return c.Server.HTTP }, ""},
		{[]string{"server"}, "pprof", "on", "", func(c *commandLine) any { return c.Server.Pprof }, true},
		{[]string{"server"}, "pprof", "No", "", func(c *commandLine) any { return c.Server.Pprof }, false},
		{[]string{"server"}, "pprof", "maybe", "", func(c *commandLine) any { return c.Server.Pprof }, nil},
		{[]string{"server"}, "log-level", "WARN", "", func(c *commandLine) any { return c.Server.LogLevel }, "warn"},
		{[]string{"server"}, "log-level", "loud", "", func(c *commandLine) any { return c.Server.LogLevel }, nil},
		{[]string{"server"}, "expect", "three", "", func(c *commandLine) any { return c.Server.Expect }, nil},
		{[]string{"server"}, "subject-prefix", "shop", "", func(c *commandLine) any { return c.Server.Prefix }, "shop"},
		{[]string{"store", "list"}, "timeout", "1 min",
			"", func(c *commandLine) any { return c.Store.List.Timeout }, time.Minute},
		{[]string{"store", "list"}, "timeout", "15", "", func(c *commandLine) any { return c.Store.List.Timeout }, nil},
		{[]string{"store", "list"}, "server", "n1, n2:5", "[n1, 'n2:5']",
			func(c *commandLine) any { return c.Store.List.Server }, "nats://n1:4222,nats://n2:5"},
		{[]string{"store", "list"}, "subject-prefix", "shop",
			"", func(c *commandLine) any { return c.Store.List.Prefix }, "shop"},
		{[]string{"store", "create", " x"}, "max-bytes", "10GB",
			"", func(c *commandLine) any { return *c.Store.Create.MaxBytes }, int64(10e9)},
		{[]string{"store", "create", "x"}, "max-streams", "1_000",
			"", func(c *commandLine) any { return *c.Store.Create.MaxStreams }, int64(1000)},
		{[]string{"store", "create", "x"}, "max-event-bytes", "99999999999 GB",
			"", func(c *commandLine) any { return 0 }, nil},
		{[]string{"store", "create", "x"}, "description", ` "of tea" `, `' "of tea" '`,
			func(c *commandLine) any { return c.Store.Create.Description }, ` "of tea" `},
		{[]string{"stream", "metadata", "x", "s"}, "max-age", "90 days",
			"", func(c *commandLine) any { return c.Stream.Metadata.MaxAge }, 90 * day},
		{[]string{"append", "x", "s", "T"}, "tag", "a, b",
			"", func(c *commandLine) any { return c.Append.Tag }, []string{"a, b"}},
		{[]string{"read", "x"}, "from", "1_000", "", func(c *commandLine) any { return *c.Read.From }, uint64(1000)},
		{[]string{"read", "x"}, "from", "-1", "", func(c *commandLine) any { return 0 }, nil},
	} {
		file := filepath.Join(t.TempDir(), "q.yaml")
		if row.yaml == "" {
			row.yaml = row.text
		}
		write(t, file, row.flag+": "+row.yaml+"\r\n")
		variable := "QUORATE_" + strings.ToUpper(strings.ReplaceAll(row.flag, "-", "_"))
		for _, way := range []struct {
			name, names string // how the value is given, and what an error must name
			set         string
			args        []string
		}{
			{"flag", "--" + row.flag, "", []string{"--" + row.flag + "=" + row.text}},
			{"variable", variable, row.text, nil},
			{"file", row.flag + " in " + file, "", []string{"--config", file}},
		} {
			t.Run(fmt.Sprintf("%s/%s=%s", way.name, row.flag, row.text), func(t *testing.T) {
				if way.set != "" {
					t.Setenv(variable, way.set)
				}
				_, err := parser.Parse(append(append([]string{}, row.command...), way.args...))
				if row.want == nil {
					if err == nil {
						t.Fatalf("it is taken as %v", row.value(&c))
					}
					// For --log-level, kong's own error lists the possible values.
					if !strings.Contains(blame(err), way.names) && row.flag != "log-level" {
						t.Errorf("the error does not name %s: %s", way.names, blame(err))
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				if got := row.value(&c); !reflect.DeepEqual(got, row.want) {
					t.Errorf("it is %#v, wanted %#v", got, row.want)
				}
			})
		}
	}
}

// TestFlagsWin: an invalid variable does no harm if a flag overrides it.
func TestFlagsWin(t *testing.T) {
	t.Setenv("QUORATE_TIMEOUT", "junk")
	t.Setenv("NATS_CREDS", "/nonexistent")
	creds := filepath.Join(t.TempDir(), "creds")
	write(t, creds, "")
	var c commandLine
	if err := parseInto(t, &c, "store", "list", "--timeout", "5s", "--creds", creds); err != nil ||
		c.Store.List.Timeout != 5*time.Second || c.Store.List.Creds != creds {
		t.Errorf("%v %+v", err, c.Store.List)
	}
}

// TestEncodings: the file may use any encoding that Windows editors save.
func TestEncodings(t *testing.T) {
	text := "name: n7\r\njoin:\r\n  - a:1\r\n  - b:2\r\n"
	wide := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(text)) {
		wide = append(wide, byte(u), byte(u>>8))
	}
	for name, raw := range map[string]string{"byte-order mark": "\ufeff" + text, "UTF-16": string(wide)} {
		file := filepath.Join(t.TempDir(), "q.yaml")
		write(t, file, raw)
		if got, err := parseServer(t, "--config", file); err != nil || got.Name != "n7" || len(got.Join) != 2 {
			t.Errorf("%s: %v, %+v", name, err, got)
		}
	}
}

// TestBothNamesOfAListAddUp: as on the command line, so in a file and in variables.
func TestBothNamesOfAListAddUp(t *testing.T) {
	file := filepath.Join(t.TempDir(), "q.yaml")
	write(t, file, "websocket-origin: https://a.example\napi-origin: [https://b.example]\n")
	check := func(args ...string) {
		t.Helper()
		got, err := parseServer(t, args...)
		slices.Sort(got.WebsocketOrigin)
		if fmt.Sprint(got.WebsocketOrigin) != "[https://a.example https://b.example]" {
			t.Errorf("%v: %v, %v", args, got.WebsocketOrigin, err)
		}
	}
	check("--config", file)
	t.Setenv("QUORATE_WEBSOCKET_ORIGIN", "https://a.example")
	t.Setenv("QUORATE_API_ORIGIN", "https://b.example")
	check()
}

// TestLeftVariables: the command prints a note if a variable, rather than a typed flag, changes what is
// written or read.
func TestLeftVariables(t *testing.T) {
	t.Setenv("QUORATE_ID", "left")
	t.Setenv("QUORATE_SERVER", unusedAddress(t))
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	for _, row := range []struct{ args, says string }{
		{"append orders s T", "--id left applies; it comes from the variable QUORATE_ID"},
		{"append orders s T --id typed", ""},
		{"read orders", ""},
		{"read orders --limit 3", ""},
	} {
		var errs bytes.Buffer
		run(&env{ctx: t.Context(), stdout: io.Discard, stderr: &errs}, strings.Fields(row.args))
		if !strings.Contains(errs.String(), row.says) ||
			strings.Contains(errs.String(), "applies") != (row.says != "") ||
			strings.Contains(errs.String(), "QUORATE_SERVER") {
			t.Errorf("%s: %s", row.args, &errs)
		}
	}
}

// TestMistypedVariables: other programs' variables, such as those that Kubernetes sets for a service named
// quorate, are ignored.
func TestMistypedVariables(t *testing.T) {
	parser, err := newParser(new(commandLine), kong.Bind(&env{}))
	if err != nil {
		t.Fatal(err)
	}
	ctx, err := parser.Parse([]string{"server"})
	if err != nil {
		t.Fatal(err)
	}
	for variable, meant := range map[string]string{
		"QUORATE_EXPCET": "QUORATE_EXPECT", "QUORATE_CLUSTERLISTEN": "QUORATE_CLUSTER_LISTEN", "QUORATE_EXPECT": "",
		"QUORATE_HTTP": "", "QUORATE_NOACK": "QUORATE_NO_ACK", "QUORATE_PORT": "", "QUORATE_SERVICE_HOST": "",
		"QUORATE_SERVICE_PORT": "", "QUORATE_PORT_4222_TCP": "", "QUORATE_PORT_4222_TCP_ADDR": "",
		"QUORATE_SERVICE_PORT_HTTP": "", "EXPCET": "", "QUORATE_API": "",
	} {
		var said bytes.Buffer
		warnOfMistyped(&said, ctx, []string{variable + "=3"})
		if !strings.Contains(said.String(), meant) || (said.Len() > 0) != (meant != "") {
			t.Errorf("%s: %s", variable, &said)
		}
	}
}

// TestOneNameOneMeaning: if two commands have a flag of the same name, and so share a variable and a key in
// the file, both flags accept the same values.
func TestOneNameOneMeaning(t *testing.T) {
	parser, err := newParser(new(commandLine), kong.Bind(&env{}))
	if err != nil {
		t.Fatal(err)
	}
	takes := map[string]string{}
	kong.Visit(parser.Model, func(node kong.Visitable, next kong.Next) error {
		if f, ok := node.(*kong.Flag); ok && !typedOnly(f) {
			is := fmt.Sprint(elementOf(f.Target.Type()), " ", f.Tag.Type)
			if other, twice := takes[f.Name]; twice && other != is {
				t.Errorf("--%s takes %s in one command, and %s in another", f.Name, other, is)
			}
			takes[f.Name] = is
		}
		return next(nil)
	})
	t.Setenv("QUORATE_NODES", "3") // belongs to quorate dev
	file := filepath.Join(t.TempDir(), "q.yaml")
	write(t, file, "nodes: 5\n")
	for _, command := range []string{"create", "update"} {
		var c commandLine
		if err := parseInto(t, &c, "store", command, "orders", "--config", file); err != nil ||
			c.Store.Create.Nodes != nil || c.Store.Update.Nodes != nil {
			t.Errorf("store %s: %v", command, err)
		}
	}
	var c commandLine
	if err := parseInto(t, &c, "dev"); err != nil || c.Dev.Nodes != 3 {
		t.Errorf("%v, %d nodes", err, c.Dev.Nodes)
	}
}

func TestAMisplacedSecretIsNotRepeated(t *testing.T) {
	const secret = "c2VjcmV0LXNlY3JldC1zZWNyZXQ"
	for _, args := range [][]string{
		{"auth", "add", "x", "--token=" + tokenPrefix + secret},
		{"auth", "sign", "web.key", "-----BEGIN PRIVATE KEY-----\n" + secret + "\n-----END PRIVATE KEY-----"},
		{"auth", "whoami", "eyJhbGciOiJFZERTQSJ9.e30." + secret},
	} {
		parser, err := newParser(&commandLine{})
		if err == nil {
			_, err = parser.Parse(args)
		}
		if err == nil || strings.Contains(blame(err), secret) || !strings.Contains(blame(err), "(a secret)") {
			t.Errorf("%q: %v", args, err)
		}
	}
}
