package cli

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/shell"
)

// maxObject bounds a JSON object of an import, which holds one event.
const maxObject = 2 * api.MaxEventData

// eachObject calls do with every JSON object of a text and the line on which it begins, and stops at the
// first error. Objects may be one per line, span several lines, be in an array, or simply be concatenated.
// Commas, white space and what editors leave at the end of a file are skipped. Only one object is held in
// memory at a time.
func eachObject(in io.Reader, do func(line int, raw []byte) error) error {
	text, err := shell.OpenText(in)
	if err != nil {
		return err
	}
	s := objects{in: bufio.NewReaderSize(text, maxObject+1), line: 1}
	for {
		more, err := s.skip()
		if err != nil {
			return remarkf(err, "line %d", s.line)
		}
		if !more {
			return nil
		}
		line := s.line
		raw, err := s.object()
		if err != nil {
			return remarkf(err, "line %d", line)
		}
		if err := do(line, raw); err != nil {
			return err
		}
	}
}

// objects finds the objects of a text.
type objects struct {
	in      *bufio.Reader
	line    int  // from 1
	cr      bool // the last character was a carriage return, which ends a line alone or with a line feed
	array   bool // an array is open
	padding bool // a byte was seen that is allowed only at the end of a file
}

func (s *objects) count(c byte) {
	if c == '\r' || c == '\n' && !s.cr {
		s.line++
	}
	s.cr = c == '\r'
}

// skip goes to the next object. It reports false at the end.
func (s *objects) skip() (more bool, err error) {
	for {
		c, err := s.in.ReadByte()
		switch {
		case errors.Is(err, io.EOF) && s.array:
			return false, api.ErrBadRequest.With("the text ends within an array: " +
				"its last ] is missing, or the rest was cut off")
		case errors.Is(err, io.EOF):
			return false, nil
		case err != nil:
			return false, err
		case strings.IndexByte(" \t\r\n,\x1e", c) >= 0: // \x1e stands before each text of a JSON sequence (RFC 7464)
			s.count(c)
			continue
		case c == 0 || c == 0x1a: // preallocated but unwritten space, or Ctrl-Z, the DOS end-of-file mark
			s.padding = true
			continue
		case s.padding:
			return false, api.ErrBadRequest.With("there are zero bytes or Ctrl-Z in the middle of the text: " +
				"the file is damaged, as after a crash, or no text")
		case c == '[' && !s.array, c == ']' && s.array:
			s.array = !s.array
			continue
		}
		s.in.UnreadByte()
		if c == '{' {
			return true, nil
		}
		if mark, _ := s.in.Peek(3); string(mark) == "\xef\xbb\xbf" { // byte-order mark of a concatenated file
			s.in.Discard(3)
			continue
		}
		return false, s.noObject()
	}
}

func (s *objects) noObject() error {
	begin, _ := s.in.Peek(40)
	begin, _, _ = bytes.Cut(begin, []byte("\n"))
	for !utf8.Valid(begin) && len(begin) > 37 { // a character was cut in two
		begin = begin[:len(begin)-1]
	}
	return api.ErrBadRequest.With("there is %q where an event should begin; events are JSON objects, "+
		"a line each or in an array, such as %s; CSV and other tables are not read", begin, exampleEvent)
}

const exampleEvent = `{"stream":"order-1","type":"Placed","data":{"total":12}}`

// object returns the object that begins at the current offset. An object also ends at the end of the input,
// or at a line break within a string. The result is then invalid JSON, which the decoder reports.
func (s *objects) object() ([]byte, error) {
	depth, text, escaped := 0, false, false
	for i := 0; ; {
		buf, _ := s.in.Peek(s.in.Buffered())
		for ; i < len(buf); i++ {
			c := buf[i]
			s.count(c)
			switch {
			case escaped:
				escaped = false
			case text:
				escaped = c == '\\'
				text = c != '"'
				if c == '\n' {
					return s.consume(i + 1), nil
				}
			case c == '"':
				text = true
			case c == '{', c == '[':
				depth++
			case c == '}', c == ']':
				depth--
				if depth == 0 {
					return s.consume(i + 1), nil
				}
			}
		}
		_, err := s.in.Peek(len(buf) + 1)
		switch {
		case errors.Is(err, io.EOF):
			return s.consume(len(buf)), nil
		case errors.Is(err, bufio.ErrBufferFull):
			if value, flaw := api.ReadJSON(buf); value == nil && !strings.HasPrefix(flaw, "it ends") {
				// An unclosed object filled the buffer.
				return s.consume(len(buf)), nil
			}
			return nil, api.ErrTooLarge.With("an object has more than %d bytes; it must hold one event", maxObject)
		case err != nil: // the object is incomplete
			return nil, err
		}
	}
}

func (s *objects) consume(n int) []byte {
	raw := make([]byte, n)
	io.ReadFull(s.in, raw) // cannot fail: the bytes are buffered
	return raw
}
