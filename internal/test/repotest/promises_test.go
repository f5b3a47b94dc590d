package repotest

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// soakOnly finds the end-to-end tests that skip themselves outside make soak.
var soakOnly = regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\) \{\n(?:\t.*\n)*?\te2e\.Soak\(t\)$`)

// TestEveryPromiseIsTested: each promise of ARCHITECTURE.md names a test that make test runs.
func TestEveryPromiseIsTested(t *testing.T) {
	inRoot(t)
	r, err := readRepository(".")
	if err != nil {
		t.Fatal(err)
	}
	skipped := map[string]bool{}
	for _, s := range r.programs {
		text, err := os.ReadFile(s.file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range soakOnly.FindAllSubmatch(text, -1) {
			skipped[string(m[1])] = true
		}
	}
	var rows []string
	for line := range strings.Lines(r.text("ARCHITECTURE.md", "what-a-user-can-rely-on")) {
		if strings.HasPrefix(line, "| ") && !strings.HasPrefix(line, "| promise ") {
			rows = append(rows, line)
		}
	}
	if len(rows) < 20 || !skipped["TestChaos"] {
		t.Fatalf("found %d promises, and these tests of make soak: %v", len(rows), skipped)
	}
	for _, row := range rows {
		if !slices.ContainsFunc(testName.FindAllString(row, -1), func(name string) bool {
			return r.tests[name] && !skipped[name]
		}) {
			t.Errorf("make test runs no test of this promise: %s", row)
		}
	}
}
