package repotest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// maxGoColumns is how wide a line of Go may be. A tab counts as four columns.
const maxGoColumns = 120

// dialect matches words for which a comment should use the usual term: continue, again, fix, or the actor's name.
var dialect = regexp.MustCompile(`(?i)\b((go|goes|going|went) on|anew|mend(s|ed)?|whoever|nobody|somebody)\b`)

// styleFaults returns the long lines of a Go file, and its comments that are in dialect.
func styleFaults(name string, text []byte) (faults []string, _ error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, group := range file.Comments {
		if word := dialect.FindString(strings.Join(strings.Fields(group.Text()), " ")); word != "" {
			faults = append(faults, fmt.Sprintf("%s: a comment has %q", files.Position(group.Pos()), word))
		}
	}
	unbreakable := map[int]bool{} // lines with a raw string, a struct tag, or a string without spaces
	ast.Inspect(file, func(n ast.Node) bool {
		s, ok := n.(*ast.BasicLit)
		if ok && s.Kind == token.STRING && (s.Value[0] == '`' || len(s.Value) > 60 && !strings.Contains(s.Value, " ")) {
			for line := files.Position(s.Pos()).Line; line <= files.Position(s.End()).Line; line++ {
				unbreakable[line] = true
			}
		}
		return true
	})
	for i, line := range strings.Split(string(text), "\n") {
		if columns := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t"); columns > maxGoColumns &&
			!unbreakable[i+1] {
			faults = append(faults, fmt.Sprintf("%s:%d has %d columns; break it at %d",
				name, i+1, columns, maxGoColumns))
		}
	}
	return faults, nil
}

func TestStyle(t *testing.T) {
	inRoot(t)
	r, err := readRepository(".")
	if err != nil || len(r.programs) < 100 {
		t.Fatalf("%d Go files were looked at: %v", len(r.programs), err)
	}
	for _, program := range r.programs {
		text, err := os.ReadFile(program.file)
		if err != nil {
			t.Fatal(err)
		}
		faults, err := styleFaults(program.file, text)
		if err != nil {
			t.Fatal(err)
		}
		for _, fault := range faults {
			t.Error(fault)
		}
	}
}

func TestStyleFaults(t *testing.T) {
	long := strings.Repeat("long ", 25)
	text := "package a\n\n// It goes\n// on.\nconst a = \"nobody\"\n\nconst b = \"" + long +
		"\"\n\nconst c = `" + long + "`\n"
	want := []string{`a.go:3:1: a comment has "goes on"`, "a.go:7 has 137 columns; break it at 120"}
	if got, err := styleFaults("a.go", []byte(text)); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
}
