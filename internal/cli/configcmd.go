package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

type configCmd struct {
	Apply      configApplyCmd      `cmd:"" help:"Create, change and delete several stores together: all or none."`
	History    configHistoryCmd    `cmd:"" help:"List the changes of one store's record."`
	Changes    configChangesCmd    `cmd:"" help:"List the changes of all stores that you have a role for; --follow waits for more, and misses none."`
	Submission configSubmissionCmd `cmd:"" help:"Show the state of a change that was submitted with --later."`
}

type configApplyCmd struct {
	clientFlags
	Changes string `arg:"" help:"A JSON array, or - for standard input: [{\"store\":\"a\",\"put\":{}},{\"store\":\"b\",\"delete\":true}]. Each may have an expected_version. Or a whole request, {\"request_id\":\"deploy-7\",\"changes\":[…]}, which is applied once however often it is sent."`
}

func (c *configApplyCmd) Run(e *env) error {
	changes, err := shell.TextOrFile(c.Changes)
	if err != nil {
		return err
	}
	raw, text, err := payload(e, changes, false)
	if err != nil {
		return err
	}
	if raw == nil {
		return usagef("%q is neither a file nor a JSON array of changes; - reads one from standard input",
			shorten(string(text)))
	}
	if strings.HasPrefix(string(raw), "[") { // wrap a bare array; a complete request is accepted as it is
		raw = json.RawMessage(`{"changes":` + string(raw) + `}`)
	}
	var r api.ConfigTxnRequest
	refused := api.Unmarshal(raw, &r)
	if refused == nil {
		refused = r.Check()
	}
	if refused != nil {
		return refused
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.ChangeStoresOnce(ctx, r)
		var known *api.Error
		if errors.As(err, &known) && len(known.Failed) > 0 {
			var wrong []string
			for _, f := range known.Failed {
				wrong = append(wrong, fmt.Sprintf("%s is at %d", f.Stream, *f.ActualVersion))
			}
			return remarkf(err, "%s; -1: it does not exist", strings.Join(wrong, ", "))
		}
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			for _, s := range res.Changes {
				fmt.Fprintf(w, "store %s is %s (version %d, incarnation %d)\n",
					s.Store, s.Kind, s.Version, s.Incarnation)
			}
		})
	})
}

// shorten truncates user input for quoting in a message.
func shorten(text string) string {
	if r := []rune(text); len(r) > 40 {
		return string(r[:40]) + "…"
	}
	return text
}

type configHistoryCmd struct {
	clientFlags
	Store    string `arg:"" help:"The store."`
	Backward bool   `help:"Newest first."`
	Limit    int    `help:"How many changes at most." default:"100"`
}

func (c *configHistoryCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.StoreHistory(ctx, c.Store, api.ConfigHistoryRequest{Backward: c.Backward, Limit: c.Limit})
		if err != nil {
			return err
		}
		return c.print(e, res.Changes, func(w *tabwriter.Writer) {
			fmt.Fprintln(w, "VERSION\tTIME\tCHANGE\tINCARNATION\tREPLICAS ON\tOPTIONS")
			for _, s := range res.Changes {
				fmt.Fprintf(w, "%d\t%s\t%s\t%d\t%s\t%s\n", s.Version, s.Time.Format(time.DateTime), changeText(&s),
					s.Incarnation, strings.Join(s.On, ","), optionsText(s.Options))
			}
		})
	})
}

func optionsText(o *api.StoreOptions) string {
	if o == nil {
		return ""
	}
	raw, err := api.Marshal(o)
	if err != nil || string(raw) == "{}" {
		return ""
	}
	return string(raw)
}

type configChangesCmd struct {
	clientFlags
	After  uint64 `help:"Begin after this position." placeholder:"POSITION"`
	Follow bool   `help:"Wait for further changes."`
}

func (c *configChangesCmd) Run(e *env) error {
	if !c.Follow {
		return c.with(e, func(ctx context.Context, cl *client.Client) error {
			for after := c.After; ; {
				page, err := cl.StoreChanges(ctx, api.ConfigChangesRequest{After: after})
				if err != nil {
					return err
				}
				for i := range page.Changes {
					if err := c.say(e, &page.Changes[i]); err != nil {
						return err
					}
				}
				after = page.Next
				if page.End {
					return nil
				}
			}
		})
	}
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	for change, err := range cl.WatchStores(e.ctx, c.After) {
		if e.ctx.Err() != nil {
			return nil
		}
		if err == nil {
			err = c.say(e, &change)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// changeText returns the kind of a change and, for an erasure, the incarnation up to which it erases.
func changeText(change *api.ConfigEvent) string {
	if change.Erased > 0 {
		return fmt.Sprintf("%s, erased up to %d", change.Kind, change.Erased)
	}
	return change.Kind
}

func (c *configChangesCmd) say(e *env, change *api.ConfigEvent) error {
	if c.JSON {
		return printJSON(e, change)
	}
	_, err := fmt.Fprintf(e.stdout, "%d  %s  %s %s (version %d, incarnation %d)\n", change.Position,
		change.Time.Format(time.RFC3339), change.Store, changeText(change), change.Version, change.Incarnation)
	return err
}

type configSubmissionCmd struct {
	clientFlags
	ID string `arg:"" name:"id" help:"The id that the command with --later printed."`
}

func (c *configSubmissionCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Submission(ctx, c.ID)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			switch {
			case res.State != api.SubmissionDone:
				why := ""
				if res.Reason != nil {
					why = ": " + res.Reason.Error()
				}
				fmt.Fprintf(w, "%s (store %s, on node %s since %s)%s\n",
					res.State, res.Store, res.Node, res.Accepted.Format(time.DateTime), why)
			case res.Version != nil:
				fmt.Fprintf(w, "done: store %s is at version %d\n", res.Store, *res.Version)
			default:
				fmt.Fprintf(w, "done: %s are changed\n", english.Count(len(res.Changes), "store"))
			}
		})
	})
}

// laterFlag is the flag of commands that can submit a change for a node to apply later.
type laterFlag struct {
	Later bool `help:"Return at once; a node saves the change, and applies it as soon as a majority is up."`
}

// left prints the submission that a node has accepted.
func (f *clientFlags) left(e *env, res *api.SubmissionResponse, err error) error {
	if err != nil {
		return err
	}
	return f.print(e, res, func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "node %s has saved it; to see its state: quorate config submission %s\n",
			res.Node, res.Submission)
	})
}
