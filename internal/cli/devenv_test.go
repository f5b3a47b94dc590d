package cli

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

// TestDevEnv: a shell that has sourced the file of quorate dev talks to the dev nodes, even if other
// variables name another cluster.
func TestDevEnv(t *testing.T) {
	file, err := writeDevEnv(t.TempDir(), "nats://127.0.0.1:1", "http://127.0.0.1:2")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(text), "\nexport QUORATE_API=http://127.0.0.1:2\n") {
		t.Errorf("the script lacks the HTTP API:\n%s", text)
	}
	words := strings.FieldsFunc(string(text), func(r rune) bool { return r == ' ' || r == '=' || r == '\n' })
	said := map[string]bool{}
	for _, word := range words {
		said[word] = true
	}
	var c commandLine
	parser, err := newParser(&c)
	if err != nil {
		t.Fatal(err)
	}
	kong.Visit(parser.Model, func(node kong.Visitable, next kong.Next) error {
		if f, ok := node.(*kong.Flag); ok && isCommon(f) && f.Target.Kind() == reflect.String {
			for _, name := range f.Envs {
				if !said[name] {
					t.Errorf("%s may still name another cluster", name)
					said[name] = true
				}
			}
		}
		return next(nil)
	})
}
