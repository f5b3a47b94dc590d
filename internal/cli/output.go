package cli

import (
	"errors"
	"io"
	"os"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/internal/base/shell"
)

// escaping is a writer that escapes control characters, so that user-supplied text cannot control a terminal,
// even one at the end of a pipe. Standard output and standard error pass through it. A write must not end in
// the middle of a character.
type escaping struct{ io.Writer }

func (w escaping) Write(text []byte) (int, error) {
	if _, err := w.Writer.Write(shell.Escape(text)); err != nil {
		return 0, err
	}
	return len(text), nil
}

// unescaped returns the underlying writer if w is an escaping, and otherwise w itself.
func unescaped(w io.Writer) io.Writer {
	if e, ok := w.(escaping); ok {
		return e.Writer
	}
	return w
}

// printsData reports whether the command's output must reach a file or a pipe byte for byte.
func printsData(ctx *kong.Context) bool {
	switch c := ctx.Selected().Target.Addr().Interface().(type) {
	case *backupCmd:
		return c.File == "-"
	case *exportCmd:
		return c.File == "-"
	case *snapshotGetCmd:
		return !c.JSON
	}
	return false
}

// printed wraps standard output. It records the first write error, so that no command exits with 0 when its
// output was lost.
type printed struct {
	io.Writer
	err error
}

func (p *printed) Write(text []byte) (int, error) {
	n, err := p.Writer.Write(text)
	if err != nil && p.err == nil {
		p.err = err
	}
	return n, err
}

// isClosed reports whether the process was started without a standard output. Go then opens the null device
// in its place, for both reading and writing, and output is lost without an error. isClosed is meant for
// commands that print a secret, which no user would discard on purpose.
func isClosed(w io.Writer) bool {
	f, ok := fileOf(w)
	if !ok {
		return false
	}
	is, err := f.Stat()
	null, nullErr := os.Stat(os.DevNull)
	if err != nil || nullErr != nil || !os.SameFile(is, null) {
		return false
	}
	_, err = f.Read(make([]byte, 1))
	return errors.Is(err, io.EOF)
}

// fileOf returns the file underlying w, if there is one.
func fileOf(w io.Writer) (*os.File, bool) {
	w = unescaped(w)
	if p, ok := w.(*printed); ok {
		w = p.Writer
	}
	f, ok := w.(*os.File)
	return f, ok
}
