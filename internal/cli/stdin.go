package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/shell"
)

// interruptible is a reader whose reads return when ctx is done. Standard input needs this, because nothing
// else interrupts a read from a terminal or a pipe when the user presses Ctrl-C.
type interruptible struct {
	ctx   context.Context
	from  io.Reader
	begin sync.Once // on the first Read, so that a command that reads no input consumes none
	pipe  *io.PipeReader
}

func (r *interruptible) Read(p []byte) (int, error) {
	r.begin.Do(func() {
		out, in := io.Pipe()
		r.pipe = out
		context.AfterFunc(r.ctx, func() { in.CloseWithError(context.Cause(r.ctx)) })
		go func() { // ends at EOF, at the first read after ctx is done, or with the process
			_, err := io.Copy(in, r.from)
			in.CloseWithError(err)
		}()
	})
	return r.pipe.Read(p)
}

// payload returns the data in an argument, or on standard input if the argument is "-". Valid JSON is
// returned as JSON, without surrounding white space or a byte-order mark. Anything else is returned byte for
// byte, including a trailing newline. Data that looks like JSON but is invalid is rejected, unless wantBytes
// is set.
func payload(e *env, arg string, wantBytes bool) (asJSON json.RawMessage, asBytes []byte, err error) {
	data, what := []byte(arg), "DATA"
	if arg == "-" {
		what = "standard input"
		if data, err = io.ReadAll(io.LimitReader(e.stdin, api.MaxPayload+1)); err != nil {
			return nil, nil, fmt.Errorf("standard input: %w", err)
		}
		if len(data) > api.MaxPayload {
			return nil, nil, api.ErrTooLarge.With("standard input has more than %d bytes; "+
				"at most %d are allowed as data", api.MaxPayload, api.MaxEventData)
		}
	}
	if wantBytes {
		return nil, data, nil
	}
	value, flaw := api.ReadJSON(data)
	switch {
	case flaw == "":
		return value, nil, nil
	case api.MeantAsJSON(data):
		return nil, nil, usagef("%s looks like JSON and is not valid: %s; to keep it as it is, give --bytes",
			what, flaw)
	case beginsLikeJSON.Match(data):
		fmt.Fprintf(e.stderr, "quorate: note: %s begins like JSON and is not valid (%s), so it is treated as text\n",
			what, flaw)
	}
	return nil, data, nil
}

// beginsLikeJSON matches the start of an object or an array, but not that of a log line such as
// "[12:01] started".
var beginsLikeJSON = regexp.MustCompile(`^\s*(\{\s*"|\[\s*(["{]|-?[\d.]+\s*,))`)

// jsonFlag parses a flag's value as JSON.
func jsonFlag(name, text string) (json.RawMessage, error) {
	value, flaw := api.ReadJSON([]byte(text))
	if flaw != "" {
		return nil, usagef("%s is not valid JSON: %s", name, flaw)
	}
	return value, nil
}

// nothingPiped rejects an append without DATA if input for it is waiting on standard input: the user has
// forgotten the "-", and an event cannot be corrected later. Input is taken to be meant for another program
// if it is a partly read file, as in a shell loop, or if the parent process has the same standard input.
// nothingPiped reads nothing and does not wait for a pipe, because the parent may have left one open that is
// never written to.
func nothingPiped(e *env) error {
	in, _ := e.stdin.(*interruptible)
	if in == nil {
		return nil
	}
	file, ok := in.from.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil {
		return nil // standard input is closed
	}
	some, open := false, false
	switch mode := info.Mode(); {
	case readByParent(info):
	case mode.IsRegular():
		at, err := file.Seek(0, io.SeekCurrent)
		some = err == nil && at == 0 && info.Size() > 0
	case mode&(fs.ModeNamedPipe|fs.ModeSocket) != 0:
		some, open = shell.LookForInput(file)
	}
	if some {
		return usagef("there is something on standard input, and DATA is missing: " +
			"give - as DATA to append it, or '' for an event without data")
	}
	if open {
		fmt.Fprintln(e.stderr, "quorate: nothing came through standard input yet, so the event has no data; "+
			"give - as DATA to wait for it, or '' to say that there is none")
	}
	return nil
}

// readByParent reports whether the parent process has the same standard input, as a shell does in a loop that
// reads from a pipe. This can be detected only on Linux.
func readByParent(in fs.FileInfo) bool {
	theirs, err := os.Stat(fmt.Sprintf("/proc/%d/fd/0", os.Getppid()))
	return err == nil && os.SameFile(in, theirs)
}
