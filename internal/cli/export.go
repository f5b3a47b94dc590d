package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/english"
)

type exportCmd struct {
	clientFlags
	Store string `arg:"" help:"The store."`
	File  string `arg:"" optional:"" default:"-" help:"The file to write. Default, or -: standard output."`
	After uint64 `help:"Only events after this position, to continue an earlier export." placeholder:"P"`
	incarnationFlag
}

// Run writes one event per line, in position order, in the form that read.all returns.
func (c *exportCmd) Run(e *env) (err error) {
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	st := cl.Store(c.Store)
	info, err := c.answers(e, st) // before FILE is created
	if err != nil {
		return err
	}
	out := e.stdout
	if c.File != "-" {
		file, err := os.OpenFile(c.File, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
		if err != nil {
			return err
		}
		defer file.Close()
		out = file
	}
	w := bufio.NewWriterSize(out, 1<<20)
	n, position := 0, c.After
	events := patiently(e, c.Timeout, func(ctx context.Context, answered func()) iter.Seq2[api.Event, error] {
		return st.ReadAll(ctx, client.ReadOptions{
			From: c.After, PageSize: 2000, OnPage: answered, Incarnation: c.Incarnation,
		})
	})
	for event, err := range events {
		if err != nil {
			if err := w.Flush(); err != nil {
				return c.unwritten(err)
			}
			return c.cutOff(err, n, client.Checkpoint{Incarnation: info.Incarnation, Position: position})
		}
		event.Taken = time.Time{} // an import cannot set it, and older versions would reject the line
		line, err := api.Marshal(event)
		if err != nil {
			return err
		}
		if len(line) >= w.Available() { // flush between lines, so that no write ends in the middle of a character
			w.Flush() // the next write returns its error
		}
		if _, err := w.Write(append(line, '\n')); err != nil {
			return c.unwritten(err)
		}
		n, position = n+1, event.Position
	}
	if err := w.Flush(); err != nil {
		return c.unwritten(err)
	}
	if file, ok := out.(*os.File); ok && c.File != "-" {
		if err := errors.Join(file.Sync(), bucket.SyncFolder(filepath.Dir(c.File))); err != nil {
			return c.unwritten(err)
		}
		return c.print(e, map[string]any{
			"store": c.Store, "events": n, "position": position,
		}, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "%s of %s written to %s, up to position %d\n",
				english.Count(n, "event"), c.Store, c.File, position)
		})
	}
	return nil
}

// unwritten removes a FILE after a write error, such as a full disk, because its last line may be half an
// event.
func (c *exportCmd) unwritten(err error) error {
	if c.File != "-" {
		os.Remove(c.File)
	}
	return err
}

// cutOff adds advice on how to resume to the error of an interrupted export. It removes a FILE without
// events, which would block the next attempt.
func (c *exportCmd) cutOff(err error, n int, at client.Checkpoint) error {
	switch {
	case n > 0 && errors.Is(err, client.ErrStoreRecreated):
		return remarkf(err, "%s written, which the store may no longer have; export it again",
			english.Were(n, "event"))
	case n > 0 && c.File != "-":
		return remarkf(err, "%s written; resume with: quorate export %s --after %d --incarnation %d >> %s",
			english.Were(n, "event"), c.Store, at.Position, at.Incarnation, c.File)
	case n > 0:
		return remarkf(err, "%s written; resume with --after %d --incarnation %d",
			english.Were(n, "event"), at.Position, at.Incarnation)
	case c.File != "-":
		os.Remove(c.File)
	}
	return err
}
