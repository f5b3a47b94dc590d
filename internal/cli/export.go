package cli

import (
	"bufio"
	"cmp"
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
	Data  string `help:"Read the store from this directory of a stopped node, and skip damaged events. For a store that no node can serve." placeholder:"DIR" env:"-"`
	incarnationFlag
}

// exported is what an export has written.
type exported struct {
	Events   int    `json:"events"`
	Position uint64 `json:"position"`
	Store    string `json:"store"`
}

// Run writes one event per line, in position order, in the form that read.all returns.
func (c *exportCmd) Run(e *env) error {
	from := c.fromCluster
	if c.Data != "" {
		from = c.fromDisk
	}
	done, err := from(e)
	if err != nil || c.File == "-" {
		return err
	}
	return c.print(e, done, func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "%s of %s written to %s, up to position %d\n",
			english.Count(done.Events, "event"), c.Store, c.File, done.Position)
	})
}

func (c *exportCmd) fromCluster(e *env) (exported, error) {
	cl, done, err := c.connect(e)
	if err != nil {
		return exported{}, err
	}
	defer done()
	st := cl.Store(c.Store)
	info, err := c.answers(e, st) // before FILE is created
	if err != nil {
		return exported{}, err
	}
	events := patiently(e, c.Timeout, func(ctx context.Context, answered func()) iter.Seq2[api.Event, error] {
		return st.ReadAll(ctx, client.ReadOptions{
			From: c.After, PageSize: 2000, OnPage: answered, Incarnation: c.Incarnation,
		})
	})
	return c.write(e, events, info.Incarnation)
}

// write writes the events to FILE, up to the first error. The incarnation is for the advice on how to resume.
func (c *exportCmd) write(e *env, events iter.Seq2[api.Event, error], incarnation uint64) (exported, error) {
	done, out := exported{Store: c.Store, Position: c.After}, e.stdout
	sync := func() error { return nil }
	if c.File != "-" {
		file, err := os.OpenFile(c.File, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
		if err != nil {
			return done, err
		}
		defer file.Close()
		out, sync = file, func() error { return errors.Join(file.Sync(), bucket.SyncFolder(filepath.Dir(c.File))) }
	}
	w := bufio.NewWriterSize(out, 1<<20)
	for event, err := range events {
		if err != nil {
			if err := w.Flush(); err != nil {
				return done, c.unwritten(err)
			}
			at := client.Checkpoint{Incarnation: incarnation, Position: done.Position}
			return done, c.cutOff(err, done.Events, at)
		}
		event.Taken = time.Time{} // an import cannot set it, and older versions would reject the line
		line, err := api.Marshal(event)
		if err != nil {
			return done, err
		}
		if len(line) >= w.Available() { // flush between lines, so that no write ends in the middle of a character
			w.Flush() // the next write returns its error
		}
		if _, err := w.Write(append(line, '\n')); err != nil {
			return done, c.unwritten(err)
		}
		done.Events, done.Position = done.Events+1, event.Position
	}
	if err := cmp.Or(w.Flush(), sync()); err != nil {
		return done, c.unwritten(err)
	}
	return done, nil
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
	flags := fmt.Sprintf("--after %d --incarnation %d", at.Position, at.Incarnation)
	if c.Data != "" {
		flags = fmt.Sprintf("--after %d --data %s", at.Position, quoted(c.Data))
	}
	switch {
	case n > 0 && errors.Is(err, client.ErrStoreRecreated):
		return remarkf(err, "%s written, which the store may no longer have; export it again",
			english.Were(n, "event"))
	case n > 0 && c.File != "-":
		return remarkf(err, "%s written; resume with: quorate export %s %s >> %s",
			english.Were(n, "event"), c.Store, flags, quoted(c.File))
	case n > 0:
		return remarkf(err, "%s written; resume with %s", english.Were(n, "event"), flags)
	case c.File != "-":
		os.Remove(c.File)
	}
	return err
}
