package sqlview

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/shell"
)

// MaxFile bounds the bytes of a view's SQL.
const MaxFile = 1 << 20

// File is the parsed SQL file that defines a view.
type File struct {
	path     string // for messages
	source   string
	setup    []*statement // the statements before the first heading, except those that create extensions
	handlers []*handler

	extensions  []*statement
	creates     bool // see mayCreateLater
	temporaries bool // it uses temporary tables
	// inexact lists the reasons why a build rejects the file. A view that 0.3.0 built from it keeps running.
	inexact []error
}

// handler is a heading with its statements.
type handler struct {
	line       int
	selects    api.QueryItem // event types and type prefixes; the empty prefix selects all events
	statements []*statement
}

type statement struct {
	line     int
	text     string
	words    []string // its tokens, without comments, and in lower case outside quotes
	prepared string   // name of its prepared statement; empty if it is parsed each time

	// Set only for statements before the first heading.
	grants bool // it is a GRANT or a REVOKE
	sets   bool // it is a SET or a RESET; text is rewritten to be local to the transaction
}

func (s *statement) run(ctx context.Context, db *conn) error {
	_, err := db.PgConn().ExecParams(ctx, s.text, nil, nil, nil, nil).Close()
	return err
}

var createsLater = regexp.MustCompile(`(?is)[$'].*\b(create|alter)\s.*[$']`)

// mayCreateLater is false if no statement of the file creates or alters anything for an event.
func (f *File) mayCreateLater() bool {
	later := func(s *statement) bool { return createsLater.MatchString(s.text) }
	return slices.ContainsFunc(f.setup, func(s *statement) bool { return s.begins("create") && later(s) }) ||
		slices.ContainsFunc(f.handlers, func(h *handler) bool {
			return slices.ContainsFunc(h.statements, func(s *statement) bool {
				return s.begins("create") || s.begins("alter") || later(s)
			})
		})
}

func (s *statement) begins(words ...string) bool {
	return len(s.words) >= len(words) && slices.Equal(s.words[:len(words)], words)
}

func (s *statement) has(first, second string) bool {
	for i := 1; i < len(s.words); i++ {
		if s.words[i-1] == first && s.words[i] == second {
			return true
		}
	}
	return false
}

// ReadFile reads and parses a view's file, whatever encoding and line endings an editor has saved it with.
func ReadFile(path string) (*File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var raw []byte
	text, err := shell.OpenText(file)
	if err == nil {
		raw, err = io.ReadAll(io.LimitReader(text, MaxFile+1))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(raw) > MaxFile {
		return nil, fmt.Errorf("%s has more than 1 MiB, which is the limit for a view; is it the right file?", path)
	}
	return parse(path, string(raw))
}

// same reports whether two files are equal, ignoring comments, white space and the case of unquoted words.
func (f *File) same(other *File) bool {
	return slices.EqualFunc(f.setup, other.setup, sameWords) &&
		slices.EqualFunc(f.extensions, other.extensions, sameWords) &&
		slices.EqualFunc(f.handlers, other.handlers, func(a, b *handler) bool {
			return slices.Equal(a.selects.Types, b.selects.Types) &&
				slices.Equal(a.selects.TypePrefixes, b.selects.TypePrefixes) &&
				slices.EqualFunc(a.statements, b.statements, sameWords)
		})
}

// sameTables reports whether two files create the same objects. Their grants may differ.
func (f *File) sameTables(other *File) bool {
	creating := func(f *File) []*statement {
		return slices.DeleteFunc(slices.Clone(f.setup), func(s *statement) bool { return s.grants })
	}
	return slices.EqualFunc(creating(f), creating(other), sameWords)
}

func sameWords(a, b *statement) bool { return slices.Equal(a.words, b.words) }

// statementsFor returns the statements to run for an event of the type, in the order of the file.
func (f *File) statementsFor(typ string) (all []*statement) {
	for _, h := range f.handlers {
		if h.selects.Matches(typ, nil, "") {
			all = append(all, h.statements...)
		}
	}
	return all
}

// selected returns the types and prefixes in the headings, without duplicates.
func (f *File) selected() (types, prefixes []string) {
	for _, h := range f.handlers {
		types, prefixes = append(types, h.selects.Types...), append(prefixes, h.selects.TypePrefixes...)
	}
	slices.Sort(types)
	slices.Sort(prefixes)
	return slices.Compact(types), slices.Compact(prefixes)
}

// query returns a query for the events that have statements. It returns nil if all events have statements, or
// if there are more types than a query may name.
func (f *File) query() *api.Query {
	types, prefixes := f.selected()
	if slices.Contains(prefixes, "") || len(types)+len(prefixes) > api.MaxQueryTerms {
		return nil
	}
	var q api.Query
	for some := range slices.Chunk(types, api.MaxItemTerms) {
		q.Items = append(q.Items, api.QueryItem{Types: some})
	}
	for some := range slices.Chunk(prefixes, api.MaxItemTerms) {
		q.Items = append(q.Items, api.QueryItem{TypePrefixes: some})
	}
	return &q
}

// blame annotates a refusal from the database with the line of the file and the database's explanation.
func (f *File) blame(s *statement, err error) error {
	refusal := refusalIn(err)
	if refusal == nil {
		return err
	}
	text := []rune(s.text)
	before := string(text[:min(max(int(refusal.Position)-1, 0), len(text))])
	return f.at(s, s.line+strings.Count(before, "\n"), inWords(err))
}

// at annotates an error with the file name, the line and the statement.
func (f *File) at(s *statement, line int, err error) error {
	return fmt.Errorf("%s:%d: %w\n  statement: %.300s", f.path, line, err, strings.Join(strings.Fields(s.text), " "))
}
