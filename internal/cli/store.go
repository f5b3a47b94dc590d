package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

type storeCmd struct {
	Create storeCreateCmd `cmd:"" help:"Create a store; returns once a leader serves it."`
	List   storeListCmd   `cmd:"" help:"List stores, or their usage."`
	Info   storeInfoCmd   `cmd:"" help:"Describe a store."`
	Update storeUpdateCmd `cmd:"" help:"Change a store's options."`
	Copy   storeCopyCmd   `cmd:"" help:"Copy a store under another name, as it is or up to a time."`
	Delete storeDeleteCmd `cmd:"" help:"Delete a store; its files are moved to removed/ on every node."`
	Erase  storeEraseCmd  `cmd:"" help:"Delete a store permanently, and remove it from every file of every node."`
	Erased storeErasedCmd `cmd:"" help:"Show each node's progress with a store's erasure, or list erased stores."`
}

type storeCreateCmd struct {
	clientFlags
	Name        string `arg:"" help:"1 to 64 of A-Z a-z 0-9 _ -"`
	Description string `help:"Free text."`
	IfMissing   bool   `help:"Do nothing, and exit with 0, when the store exists."`
	laterFlag
	placeFlags
	limitFlags
}

func (c *storeCreateCmd) Run(e *env) error {
	if c.Later && c.IfMissing {
		return usagef("--if-missing asks whether the store exists, which --later does not wait for; " +
			"leave one of them out")
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		absent := client.NoStream
		options := api.StoreOptions{Description: c.Description}
		c.limitFlags.change(&options.Limits)
		c.placeFlags.change(&options)
		put := api.ConfigPutRequest{Options: &options, ExpectedVersion: &absent}
		if c.Later {
			res, err := cl.SubmitStore(ctx, c.Name, api.ConfigSubmitPutRequest{ConfigPutRequest: put})
			return c.left(e, res, err)
		}
		res, err := cl.CreateStore(ctx, c.Name, put)
		if errors.Is(err, api.ErrWrongVersion) {
			return c.exists(ctx, e, cl, options, err)
		}
		if errors.Is(err, api.ErrOutcomeUnknown) {
			return remarkf(err, "the store may exist, and have no leader until most of its nodes are up; "+
				"check quorate store list and quorate cluster info")
		}
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "store %s is created, led by %s (incarnation %d)\n", res.Store, res.Leader, res.Incarnation)
		})
	})
}

// exists handles a store that exists already, which is an error unless --if-missing is given.
func (c *storeCreateCmd) exists(
	ctx context.Context, e *env, cl *client.Client, wanted api.StoreOptions, refused error,
) error {
	if !c.IfMissing {
		return fmt.Errorf("store %s exists; use --if-missing to ignore that, or quorate store update to change it (%s)",
			c.Name, api.ErrWrongVersion.Name)
	}
	record, err := cl.StoreRecord(ctx, c.Name)
	if errors.Is(err, api.ErrConfigNotFound) { // it was deleted meanwhile
		return refused
	}
	if err != nil {
		return err
	}
	if wanted != (api.StoreOptions{}) && wanted != record.Options {
		fmt.Fprintf(e.stderr,
			"quorate: store %s has other options than these, and keeps them; to change them: quorate store update %s\n",
			c.Name, c.Name)
	}
	res := api.ConfigPutResponse{
		Type:        api.TypeConfigPut,
		Store:       c.Name,
		Version:     record.Version,
		Incarnation: record.Incarnation,
	}
	return c.print(e, res, func(w *tabwriter.Writer) { fmt.Fprintf(w, "store %s exists\n", c.Name) })
}

type storeListCmd struct {
	clientFlags
	storeUsageFlags
}

func (c *storeListCmd) Run(e *env, line *kong.Context) error {
	if c.asked(line) {
		return c.listUsage(e, line, &c.clientFlags)
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		list, err := cl.Stores(ctx)
		if err != nil {
			return err
		}
		return c.print(e, list, func(w *tabwriter.Writer) {
			fmt.Fprintln(w, "STORE\tINCARNATION\tVERSION\tMEMBERS\tCREATED\tDESCRIPTION")
			for _, r := range list {
				fmt.Fprintf(w, "%s\t%d\t%d\t%s\t%s\t%s\n", r.Store, r.Incarnation, r.Version, memberNames(r.Members),
					r.Created.Format(time.DateTime), shell.Cell(r.Options.Description))
			}
		})
	})
}

func memberNames(ids []string) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i], _, _ = strings.Cut(id, "~")
	}
	return strings.Join(names, ",")
}

type storeInfoCmd struct {
	clientFlags
	Name string `arg:"" help:"The store."`
}

func (c *storeInfoCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		info, err := cl.Store(c.Name).Info(ctx)
		if err != nil {
			return err
		}
		return c.print(e, info, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "store\t%s\n", info.Store)
			if info.Restoring {
				fmt.Fprintf(w, "state\ta backup is being restored; it refuses all other requests\n")
			}
			fmt.Fprintf(w, "incarnation\t%d\n", info.Incarnation)
			if info.Asleep {
				fmt.Fprintf(w, "leader\t%s\n", strings.TrimSpace(info.Leader+" (asleep; the next write wakes it)"))
			} else {
				fmt.Fprintf(w, "leader\t%s (term %d)\n", info.Leader, info.Term)
			}
			fmt.Fprintf(w, "members\t%s\n", strings.Join(slices.Sorted(slices.Values(info.Members)), ", "))
			if len(info.Readers) > 0 {
				fmt.Fprintf(w, "readers\t%s\n", strings.Join(info.Readers, ", "))
			}
			l := info.Limits
			fmt.Fprintf(w, "streams\t%d%s\n", info.Streams, ofLimit(l.MaxStreams))
			fmt.Fprintf(w, "events\t%d\n", info.Events)
			fmt.Fprintf(w, "in use\t%d%s bytes on %s\n", info.Bytes, ofLimit(l.MaxBytes), info.Node)
			fmt.Fprintf(w, "disk\t%s on %s\n", english.Count(info.DiskBytes, "byte"), info.Node)
			if b, err := cl.BackupStatus(ctx, c.Name, api.ReadOptions{Consistency: api.Local}); err == nil &&
				(b.Last != nil || b.Continuous != "" || b.EveryMS > 0) {
				fmt.Fprintf(w, "last backup\t%s\n", backupStatus(&b.BackupStatus))
			}
			printLimits(w, &l)
		})
	})
}

type storeUpdateCmd struct {
	clientFlags
	Name            string  `arg:"" help:"The store."`
	Description     *string `help:"Free text."`
	ExpectedVersion *int64  `help:"The record's version. Default: its version when the command starts."`
	laterFlag
	placeFlags
	limitFlags
}

func (c *storeUpdateCmd) Run(e *env) error {
	if c.Description == nil && c.limitFlags == (limitFlags{}) && c.placeFlags == (placeFlags{}) {
		return usagef("there is nothing to change; give --description, --replicas, --nodes, --readers or a limit")
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		read := cl.StoreRecord
		if c.Later { // there may be no leader; if the local record is stale, the change is refused
			read = cl.LocalStoreRecord
		}
		record, err := read(ctx, c.Name)
		if err != nil {
			return err
		}
		options, expected := record.Options, int64(record.Version)
		if c.Description != nil {
			options.Description = *c.Description
		}
		c.limitFlags.change(&options.Limits)
		c.placeFlags.change(&options)
		if c.ExpectedVersion != nil {
			expected = *c.ExpectedVersion
		}
		// Nothing changes, so no new version is written.
		if options == record.Options && expected == int64(record.Version) {
			res := api.ConfigPutResponse{
				Type:        api.TypeConfigPut,
				Store:       c.Name,
				Version:     record.Version,
				Incarnation: record.Incarnation,
			}
			return c.print(e, res, func(w *tabwriter.Writer) {
				fmt.Fprintf(w, "store %s is at version %d; nothing has changed\n", res.Store, res.Version)
			})
		}
		put := api.ConfigPutRequest{Options: &options, ExpectedVersion: &expected}
		if c.Later {
			res, err := cl.SubmitStore(ctx, c.Name, api.ConfigSubmitPutRequest{ConfigPutRequest: put})
			return c.left(e, res, err)
		}
		res, err := cl.CreateStore(ctx, c.Name, put)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "store %s is at version %d\n", res.Store, res.Version)
		})
	})
}

type storeDeleteCmd struct {
	clientFlags
	Name            string `arg:"" help:"The store."`
	ExpectedVersion *int64 `help:"Delete only this version of the record."`
	laterFlag
}

func (c *storeDeleteCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		r := api.ConfigDeleteRequest{ExpectedVersion: c.ExpectedVersion}
		warnOfOwedErasures(ctx, e, cl.Store(c.Name))
		if c.Later {
			res, err := cl.SubmitDeleteStore(ctx, c.Name, api.ConfigSubmitDeleteRequest{ConfigDeleteRequest: r})
			if err = c.left(e, res, err); err == nil && !c.JSON {
				hintAtErasure(e, c.Name)
			}
			return err
		}
		res, err := cl.DeleteStore(ctx, c.Name, r)
		if err != nil {
			return err
		}
		err = c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "store %s is deleted; every node keeps its files in DATA/removed\n", res.Store)
		})
		if !c.JSON {
			hintAtErasure(e, res.Store)
		}
		return err
	})
}
