package repotest

import (
	"fmt"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

// maxColumns is how wide a line of a document or of a doc.go may be.
const maxColumns = 100

// source is a document or a Go file of this repository.
type source struct {
	file  string // path from the repository's root, with slashes
	lines []textLine
}

// textLine is a line of prose: of a document, or of a comment or string in Go.
type textLine struct {
	number int
	text   string
	code   bool // whether the line is in a code block of a document
}

// repository holds the files and names that the documentation checks examine.
type repository struct {
	files     map[string]bool // files and folders
	documents []source
	programs  []source
	tests     map[string]bool // functions that go test runs
}

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Fuzz|Example)\w*)\(`)

func readRepository(root string) (*repository, error) {
	r := &repository{files: map[string]bool{}, tests: map[string]bool{}}
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, name)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		if d.IsDir() &&
			(rel == "dist" || d.Name() == "node_modules" || rel != "." && strings.HasPrefix(d.Name(), ".")) {
			return fs.SkipDir
		}
		r.files[rel] = true
		extension := path.Ext(rel)
		if !d.Type().IsRegular() || extension != ".md" && extension != ".go" {
			return nil
		}
		raw, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if extension == ".md" {
			r.documents = append(r.documents, source{rel, documentLines(string(raw))})
			return nil
		}
		r.programs = append(r.programs, source{rel, programLines(raw, !strings.HasSuffix(rel, "_test.go"))})
		for _, m := range testFunction.FindAllSubmatch(raw, -1) {
			r.tests[string(m[1])] = true
		}
		return nil
	})
	return r, err
}

func documentLines(text string) (lines []textLine) {
	fence := ""
	for i, line := range strings.Split(text, "\n") {
		bare := strings.TrimLeft(line, " >")
		mark := ""
		for _, f := range []string{"```", "~~~"} {
			if strings.HasPrefix(bare, f) {
				mark = f
			}
		}
		lines = append(lines, textLine{i + 1, line, fence != "" || mark != ""})
		switch {
		case fence == "":
			fence = mark
		case fence == mark:
			fence = ""
		}
	}
	return lines
}

// programLines returns the comments of a Go file and, if texts is set, its strings that name a
// document, as help and errors do.
func programLines(raw []byte, texts bool) (lines []textLine) {
	files := token.NewFileSet()
	file := files.AddFile("", -1, len(raw))
	var s scanner.Scanner
	s.Init(file, raw, nil, scanner.ScanComments)
	for {
		pos, tok, text := s.Scan()
		switch {
		case tok == token.EOF:
			return lines
		case tok == token.COMMENT, texts && tok == token.STRING && strings.Contains(text, ".md"):
			first := file.Line(pos)
			for i, line := range strings.Split(text, "\n") {
				lines = append(lines, textLine{number: first + i, text: line})
			}
		}
	}
}

// fileName finds names of source files and documents, with or without a folder.
var fileName = regexp.MustCompile(`[\w.*<>{}$:/-]*\w\.(?:go|md)\b`)

// foreign are names that look like files of this repository and are not.
var foreign = []string{
	"nats.go", "jsm.go", // libraries
	"release-notes.md", // written by make release
}

// testName finds names of functions that go test runs.
var testName = regexp.MustCompile(`\b(?:Test|Benchmark|Fuzz)[A-Z]\w+\b`)

// missingNames returns a fault for each file or test that is mentioned but does not exist. A file's path is
// relative to the folder of the file that mentions it, or to the root.
func (r *repository) missingNames() (faults []string) {
	for _, s := range slices.Concat(r.documents, r.programs) {
		for _, line := range s.lines {
			text := line.text
			if path.Ext(s.file) == ".md" {
				text = linkText.ReplaceAllString(text, "") // brokenLinks checks the links
			}
			names := slices.DeleteFunc(fileName.FindAllString(text, -1), func(name string) bool {
				return strings.ContainsAny(name, "*<>{}$:") || // a pattern, or an address on the web
					slices.Contains(foreign, path.Base(name)) ||
					r.files[path.Join(path.Dir(s.file), name)] || r.files[path.Clean(name)]
			})
			for _, name := range testName.FindAllString(text, -1) {
				if !r.tests[name] && name != "TestCase" { // Python's
					names = append(names, name)
				}
			}
			for _, name := range names {
				faults = append(faults, fmt.Sprintf("%s:%d names %s, which does not exist", s.file, line.number, name))
			}
		}
	}
	return faults
}

// listMark begins a quotation, or an item of a list.
var listMark = regexp.MustCompile(`^[ >]*(?:[-*+] |\d+\. )?`)

// longLines returns a fault for each line of a document or of a doc.go that is wider than
// maxColumns. Rows of tables, code, and a link that stands alone cannot be broken.
func (r *repository) longLines() (faults []string) {
	for _, s := range slices.Concat(r.documents, r.programs) {
		document := path.Ext(s.file) == ".md"
		if !document && path.Base(s.file) != "doc.go" {
			continue
		}
		for _, line := range s.lines {
			width := utf8.RuneCountInString(line.text)
			text := strings.TrimSpace(listMark.ReplaceAllString(line.text, ""))
			if width <= maxColumns ||
				document && (line.code || strings.HasPrefix(text, "|") || !strings.Contains(text, " ")) {
				continue
			}
			faults = append(faults, fmt.Sprintf("%s:%d has %d columns; break it at %d",
				s.file, line.number, width, maxColumns))
		}
	}
	return faults
}

var (
	inlineCode = regexp.MustCompile("`[^`]*`")
	linkText   = regexp.MustCompile(`!?\[([^\]]*)\]\([^)]*\)`)
	linkTarget = regexp.MustCompile(
		`\]\(<?([^)\s>]+)>?(?: "[^"]*")?\)|^ {0,3}\[[^\]]+\]: *(\S+)|(?:href|src)="([^"]+)"`,
	)
	heading    = regexp.MustCompile(`^ {0,3}#{1,6} +(.*?)(?: +#+)? *$`)
	anchorMark = regexp.MustCompile(`<a (?:id|name)="([^"]+)"`)
)

// anchors returns the anchors of a document, derived from its headings as GitHub does it.
func anchors(s source) map[string]bool {
	found := map[string]bool{}
	for _, line := range s.lines {
		if line.code {
			continue
		}
		for _, m := range anchorMark.FindAllStringSubmatch(line.text, -1) {
			found[m[1]] = true
		}
		m := heading.FindStringSubmatch(line.text)
		if m == nil {
			continue
		}
		base := anchorOf(m[1])
		anchor := base
		for n := 1; found[anchor]; n++ {
			anchor = base + "-" + strconv.Itoa(n)
		}
		found[anchor] = true
	}
	return found
}

func anchorOf(title string) string {
	return strings.Map(func(c rune) rune {
		switch {
		case c == ' ':
			return '-'
		case c == '-' || c == '_' || unicode.IsLetter(c) || unicode.IsNumber(c):
			return unicode.ToLower(c)
		}
		return -1
	}, linkText.ReplaceAllString(title, "$1"))
}

// text returns a document, or with an anchor its section and subsections.
func (r *repository) text(file, anchor string) string {
	var text strings.Builder
	for _, s := range r.documents {
		if s.file != file {
			continue
		}
		level := 0 // level of the section's heading, once it is found
		for _, line := range s.lines {
			if m := heading.FindStringSubmatch(line.text); m != nil && !line.code && anchor != "" {
				depth := len(strings.Fields(line.text)[0])
				if depth <= level {
					break
				}
				if level == 0 && anchorOf(m[1]) == anchor {
					level = depth
				}
			}
			if level > 0 || anchor == "" {
				text.WriteString(line.text + "\n")
			}
		}
	}
	return text.String()
}

var (
	termLink = regexp.MustCompile(`\[([a-z]{4})[a-z]{2,}\]\(([\w./-]+\.md)#([\w-]+)\)`)
	pageLink = regexp.MustCompile(`\]\(([\w./-]+\.md)`)
	figure   = regexp.MustCompile(`\b\d[\d,.]* (?:[KMG]i?B|ms|s|core)\b`)
	unitRow  = regexp.MustCompile(`(?m)\| ([KMG]i?B|ms|s|core)s? \|(.*)$`)
)

// figuresOf returns the figures of a page, including those of table rows that have the unit in a cell
// of its own.
func figuresOf(page string) []string {
	found := figure.FindAllString(page, -1)
	for _, row := range unitRow.FindAllStringSubmatch(page, -1) {
		for cell := range strings.SplitSeq(row[2], "|") {
			if words := strings.Fields(cell); len(words) > 0 {
				found = append(found, words[0]+" "+row[1])
			}
		}
	}
	return found
}

// emptyReferences returns a fault for each reference whose target lacks the subject: a one-word link to a
// section without that word's stem, or a figure in the README that is on none of the pages cited beside it.
func (r *repository) emptyReferences() (faults []string) {
	for _, s := range r.documents {
		for _, line := range s.lines {
			for _, m := range termLink.FindAllStringSubmatch(line.text, -1) {
				section := r.text(path.Join(path.Dir(s.file), m[2]), m[3])
				if section != "" && !strings.Contains(strings.ToLower(m[2]+section), m[1]) {
					faults = append(faults, fmt.Sprintf("%s:%d has %s, but that section does not mention it",
						s.file, line.number, m[0]))
				}
			}
		}
	}
	figures := r.text("README.md", "figures")
	var cited []string
	for _, m := range pageLink.FindAllStringSubmatch(figures, -1) {
		cited = append(cited, figuresOf(r.text(m[1], ""))...)
	}
	for _, f := range figure.FindAllString(strings.Join(strings.Fields(figures), " "), -1) {
		if !slices.Contains(cited, f) {
			faults = append(faults, fmt.Sprintf("README.md gives %s, which is on no page that it cites", f))
		}
	}
	return faults
}

// brokenLinks returns a fault for each link of a document to a file, or to a part of a document,
// that does not exist.
func (r *repository) brokenLinks() (faults []string) {
	parts := map[string]map[string]bool{}
	for _, s := range r.documents {
		parts[s.file] = anchors(s)
	}
	for _, s := range r.documents {
		for _, line := range s.lines {
			if line.code {
				continue
			}
			for _, m := range linkTarget.FindAllStringSubmatch(inlineCode.ReplaceAllString(line.text, ""), -1) {
				target := m[1] + m[2] + m[3]
				if strings.Contains(target, ":") {
					continue // an address on the web
				}
				file, part, _ := strings.Cut(target, "#")
				to := s.file
				if file != "" {
					to = path.Join(path.Dir(s.file), file)
				}
				if !r.files[to] || part != "" && parts[to] != nil && !parts[to][part] {
					faults = append(faults, fmt.Sprintf("%s:%d links to %s, which does not exist",
						s.file, line.number, target))
				}
			}
		}
	}
	return faults
}

// TestDocumentation: documents, comments, help and errors mention only files and tests that exist, no link is
// broken, and no line is too wide.
func TestDocumentation(t *testing.T) {
	inRoot(t)
	r, err := readRepository(".")
	if err != nil {
		t.Fatal(err)
	}
	if len(r.documents) < 10 || len(r.programs) < 100 {
		t.Fatalf("only %d documents and %d Go files were looked at", len(r.documents), len(r.programs))
	}
	for name, check := range documentChecks {
		t.Run(name, func(t *testing.T) {
			for _, fault := range check(r) {
				t.Error(fault)
			}
		})
	}
}

var documentChecks = map[string]func(*repository) []string{
	"names": (*repository).missingNames, "lines": (*repository).longLines, "links": (*repository).brokenLinks,
	"references": (*repository).emptyReferences,
}

// TestMap: the map in ARCHITECTURE.md has every package that has a rule in imports_test.go, and only
// folders that exist.
func TestMap(t *testing.T) {
	inRoot(t)
	raw, err := os.ReadFile("ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(raw), "## The map\n")
	text, _, _ = strings.Cut(text, "\n## ")
	listed := map[string]bool{}
	for _, m := range regexp.MustCompile("`([\\w/]+)/`").FindAllStringSubmatch(text, -1) {
		listed[m[1]] = true
		if _, err := os.Stat(m[1]); err != nil {
			t.Errorf("the map in ARCHITECTURE.md has %s: %v", m[1], err)
		}
	}
	for pkg := range arrows {
		if !listed[pkg] && !(strings.HasSuffix(pkg, "test") && listed[path.Dir(pkg)]) {
			t.Errorf("the map in ARCHITECTURE.md lacks %s", pkg)
		}
	}
}

// TestDocumentationChecks runs the checks on a folder with real faults, and with text that only looks like a
// fault.
func TestDocumentationChecks(t *testing.T) {
	inRoot(t)
	long := strings.Repeat("long ", 25)
	dir := t.TempDir()
	for file, text := range map[string]string{
		"a.md": "# One `two`, three\n" + // line 1
			"[good](b/doc.go), [part](#one-two-three), [web](https://example.org/x.md)\n" +
			"[gone](c.md) [no part](#four)\n" + // line 3: both targets are missing
			"b/doc.go, doc.go and TestThere; *_test.go, nats.go\n" + // line 4: doc.go exists only in b
			"TestGone\n" + // line 5
			long + "\n" + // line 6
			"| " + long + "|\n" +
			"- [" + strings.Repeat("x", 100) + "](a.md)\n" +
			"```\n" + long + "\n[gone](c.md)\n```\n",
		"b/doc.go": "// " + long +
			"\n// See x_test.go, a.md and gone.go.\npackage b\n\nconst help = \"see lost.md\"\n",
		"b/x_test.go":   "package b\n\n// " + long + "\nfunc TestThere(t *testing.T) { open(\"any.md\") }\n",
		".hidden/c.md":  "[gone](d.md)\n",
		"b/testdata.go": "package b\n",
		"README.md":     "## Figures\n30 MB, 15 ms: [memory](e.md#size), [latency](e.md#size)\n## More\n7 GB\n",
		"e.md":          "## Size\n### Memory\n230 MB\n## Latency\n15 ms\n",
	} {
		name := filepath.Join(dir, filepath.FromSlash(file))
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	r, err := readRepository(dir)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][]string{
		"names": {"a.md:4 names doc.go,", "a.md:5 names TestGone,",
			"b/doc.go:2 names gone.go,", "b/doc.go:5 names lost.md,"},
		"lines": {"a.md:6 has 125 columns", "b/doc.go:1 has 128 columns"},
		"links": {"a.md:3 links to c.md,", "a.md:3 links to #four,"},

		"references": {"README.md:2 has [latency]", "README.md gives 30 MB,"},
	} {
		got := documentChecks[name](r)
		ok := len(got) == len(want)
		for i := 0; ok && i < len(want); i++ {
			ok = strings.HasPrefix(got[i], want[i])
		}
		if !ok {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
