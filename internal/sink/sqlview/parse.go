package sqlview

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
)

var (
	heading     = regexp.MustCompile(`(?i)^--+[\s\pZ]*on(?:[:\s\pZ]+|$)`)
	headingType = regexp.MustCompile(`^(?:"([^"]+)"|'([^']+)'|([^\s\pZ,"']+))[\s\pZ]*(?:,[\s\pZ]*|$)`)
	parameter   = regexp.MustCompile(`^\$\d+$`)
	lineEnds    = strings.NewReplacer("\r\n", "\n", "\r", "\n")
)

// parser cuts a file into headings and statements.
type parser struct {
	*File
	at, line   int
	open       *statement // the statement being read
	begin, end int        // offsets of its text
	depth      int        // nesting depth of parentheses, CASE and BEGIN ATOMIC, inside which no statement ends
	blocks     int        // how many of these levels are closed by END
	count      int
}

func parse(path, source string) (*File, error) {
	p := &parser{File: &File{path: path, source: lineEnds.Replace(source)}, line: 1}
	if err := p.read(); err != nil {
		return nil, fmt.Errorf("%s:%d: %w", path, p.line, err)
	}
	if len(p.handlers) == 0 {
		return nil, fmt.Errorf("%s has no heading; "+
			"put a line such as \"-- on OrderPlaced\" above the statements for events of that type", path)
	}
	for _, h := range p.handlers {
		if len(h.statements) == 0 {
			return nil, fmt.Errorf("%s:%d: no statement follows the heading; "+
				"types that share statements belong on one line, as in \"-- on A, B\"", path, h.line)
		}
	}
	p.creates, p.temporaries = p.mayCreateLater(), temporaryUse.MatchString(p.source)
	return p.File, nil
}

func (p *parser) read() error {
	for p.at < len(p.source) {
		token, err := nextToken(p.source[p.at:])
		switch {
		case err != nil:
		case !utf8.ValidString(token) || strings.Contains(token, "\x00"):
			err = errors.New("this is not text in UTF-8; save the file as UTF-8")
		case strings.HasPrefix(token, "--"):
			err = p.comment(token)
		case strings.HasPrefix(token, "/*"):
			p.nearHeading("--" + strings.TrimSuffix(token[2:], "*/"))
		case strings.IndexByte(blanks, token[0]) >= 0:
		case !strings.ContainsAny(token, `'"$`) && strings.Contains(token, "\u00a0"):
			err = errors.New("here is a no-break space, as in text from a web page; replace it with an ordinary one")
		case token == ";" && p.depth <= 0:
			err = p.endStatement()
		default:
			p.word(token)
		}
		if err != nil {
			return err
		}
		p.at, p.line = p.at+len(token), p.line+strings.Count(token, "\n")
	}
	return p.endStatement()
}

// comment begins a handler if the comment is a heading. An ambiguous comment is an error, because a heading
// mistaken for a comment would attach its statements to other events.
func (p *parser) comment(text string) error {
	on, before := heading.FindString(text), strings.TrimRight(p.source[:p.at], " \t")
	if on == "" || before != "" && !strings.HasSuffix(before, "\n") {
		p.nearHeading(text)
		return nil
	}
	if p.open != nil {
		return fmt.Errorf("the statement of line %d has not ended before this heading: "+
			"a semicolon or a parenthesis is missing; %s", p.open.line, otherwise)
	}
	selects, err := parseTypes(text[len(on):])
	if err != nil {
		return fmt.Errorf("%v; %s", err, otherwise)
	}
	p.handlers = append(p.handlers, &handler{line: p.line, selects: selects})
	return nil
}

const otherwise = `if this line is a comment, begin it with another word than "on"`

// nearHeading records a problem if a comment between statements would be a heading on a line of its own.
func (p *parser) nearHeading(text string) {
	if on := heading.FindString(text); on != "" && p.open == nil {
		if _, err := parseTypes(text[len(on):]); err == nil {
			p.inexact = append(p.inexact, fmt.Errorf("%s:%d: %w", p.path, p.line, inexact(
				`this looks like a heading, but a heading has a line of its own that begins with "-- on"; `+otherwise,
			)))
		}
	}
}

func parseTypes(list string) (selects api.QueryItem, _ error) {
	list, _, _ = strings.Cut(list, " --")
	list = strings.TrimRight(strings.TrimSpace(list), ":;")
	for more := true; more; {
		m := headingType.FindStringSubmatch(list)
		if m == nil {
			return selects, errors.New(`a heading names types of events with commas between them, as in: -- on OrderPaid, Refund*, "Order closed"`)
		}
		typ := m[1] + m[2] + m[3]
		if err := api.CheckEventType(typ); err != nil {
			return selects, errors.New(err.Description)
		}
		switch prefix, isPrefix := strings.CutSuffix(m[3], "*"); {
		case strings.Contains(prefix, "*"):
			return selects, fmt.Errorf("%s: a * is allowed only at the end of a type", typ)
		case isPrefix:
			selects.TypePrefixes = append(selects.TypePrefixes, prefix)
		default:
			selects.Types = append(selects.Types, typ)
		}
		list, more = list[len(m[0]):], strings.HasSuffix(strings.TrimSpace(m[0]), ",")
	}
	return selects, nil
}

func (p *parser) word(token string) {
	if p.open == nil {
		p.open, p.begin, p.depth, p.blocks = &statement{line: p.line}, p.at, 0, 0
	}
	p.end = p.at + len(token)
	if !strings.ContainsAny(token, `'"$`) {
		token = strings.ToLower(token)
	}
	switch words := p.open.words; {
	case token == "(":
		p.depth++
	case token == ")":
		p.depth--
	case token == "atomic" && p.open.begins("create") && words[len(words)-1] == "begin",
		token == "case" && p.blocks > 0:
		p.depth, p.blocks = p.depth+1, p.blocks+1
	case token == "end" && p.blocks > 0:
		p.depth, p.blocks = p.depth-1, p.blocks-1
	}
	p.open.words = append(p.open.words, token)
}

func (p *parser) endStatement() error {
	s := p.open
	if s == nil {
		return nil
	}
	s.text, p.open = p.source[p.begin:p.end], nil
	setup := len(p.handlers) == 0
	if setup && s.begins("drop") && s.has("if", "exists") { // skipped, since it could only find the tables in use
		return nil
	}
	if err := s.check(setup); err != nil {
		p.line = s.line
		return err
	}
	why := s.sessionBound(setup)
	if why != "" {
		p.inexact = append(p.inexact, p.File.at(s, s.line, why))
	}
	switch {
	case setup && s.begins("create", "extension"):
		p.extensions = append(p.extensions, s)
		return nil
	case setup:
		s.grants = s.begins("grant") || s.begins("revoke")
		s.sets = s.isSetting() && why == ""
		if s.sets {
			s.makeLocal()
		}
		p.setup = append(p.setup, s)
		return nil
	}
	h := p.handlers[len(p.handlers)-1]
	if n := len(h.statements); n == 0 || h.statements[n-1].prepared != "" && !h.statements[n-1].begins("create") {
		p.count++ // statements after a CREATE are not prepared: their objects may not exist yet
		s.prepared = fmt.Sprint("quorate_", p.count)
	}
	h.statements = append(h.statements, s)
	return nil
}

// check rejects statements that would commit rows separately from the position, or affect the tables in use.
func (s *statement) check(setup bool) error {
	first := s.words[0]
	switch {
	case slices.Contains([]string{"begin", "start", "commit", "end", "rollback", "abort"}, first),
		s.begins("prepare", "transaction"):
		return fmt.Errorf("leave %s out: the view begins and ends its transactions itself", strings.ToUpper(first))
	case first == "copy" && s.has("from", "stdin"):
		return errors.New("COPY has no standard input here; use INSERT")
	case first != "create" && first != "prepare" && slices.ContainsFunc(s.words, parameter.MatchString):
		return errors.New("a statement has no parameters such as $1; it reads the row event, as in: " +
			"select data->>'total' from event")
	case first == `\`:
		return errors.New("commands with a backslash belong to psql; a view has SQL only")
	case (first == "set" || first == "reset") && slices.Contains(s.words, "search_path"), s.begins("set", "schema"),
		s.begins("reset", "all"), setup && s.begins("create", "schema"):
		return errors.New("leave schemas out of the file; --schema says where the tables go")
	case setup && first == "drop":
		return errors.New("leave DROP out: a view begins with nothing, and a rebuild drops the old tables")
	}
	return nil
}
