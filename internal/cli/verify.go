package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

type verifyCmd struct {
	clientFlags
	Stores []string `arg:"" optional:"" name:"store" help:"The stores to verify."`
	All    bool     `help:"Verify every store, and the cluster's own store config." env:"-"`
	Quiet  bool     `help:"Print only the replicas that were not sound, and the summary." short:"q"`
}

// verifiesAtOnce is how many stores are verified concurrently.
const verifiesAtOnce = 4

func (c *verifyCmd) Validate() error {
	switch {
	case c.All && len(c.Stores) > 0:
		return errors.New("name stores or give --all, not both")
	case !c.All && len(c.Stores) == 0:
		return errors.New("name the stores to verify, or give --all")
	}
	return nil
}

func (c *verifyCmd) Run(e *env) error {
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	names, err := c.names(e, cl)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(e.ctx)
	defer stop(nil)
	report := &verifyReport{cmd: c, env: e, shown: newShown(e, c.Quiet), stores: len(names)}
	var wg sync.WaitGroup
	turns := make(chan struct{}, verifiesAtOnce)
	for _, name := range names {
		turns <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		wg.Go(func() { // ends with ctx
			defer func() { <-turns }()
			if err := c.verify(ctx, cl, name, report); err != nil && !(c.All && errors.Is(err, api.ErrStoreNotFound)) {
				stop(err)
			}
		})
	}
	wg.Wait()
	report.shown.end()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return report.end()
}

// names returns the stores to verify. A name that is mistyped fails before any work is done.
func (c *verifyCmd) names(e *env, cl *client.Client) ([]string, error) {
	if c.All {
		return c.allNames(e, cl)
	}
	names := slices.Compact(slices.Sorted(slices.Values(c.Stores)))
	for _, name := range names {
		if name == api.ConfigStore {
			continue
		}
		try, cancel := context.WithTimeout(e.ctx, c.Timeout)
		_, err := cl.LocalStoreRecord(try, name) // needs no majority
		if err != nil {
			_, err = cl.StoreRecord(try, name) // this node may not know of a new store yet
		}
		cancel()
		if errors.Is(err, api.ErrConfigNotFound) {
			return nil, api.ErrStoreNotFound.With("there is no store %s%s", name, e.suggest(e.stores, name))
		} else if err != nil {
			return nil, err
		}
	}
	return names, nil
}

// allNames lists the stores. Without a majority, it lists those that the answering node knows.
func (c *verifyCmd) allNames(e *env, cl *client.Client) ([]string, error) {
	names, err := c.list(e.ctx, cl, api.Linearizable)
	if errors.Is(err, api.ErrNoLeader) || errors.Is(err, context.DeadlineExceeded) {
		if names, err = c.list(e.ctx, cl, api.Local); err == nil {
			fmt.Fprintln(e.stderr, "the store config has no majority, so the newest stores may be left out")
		}
	}
	return names, err
}

func (c *verifyCmd) list(ctx context.Context, cl *client.Client, consistency string) ([]string, error) {
	names := []string{api.ConfigStore}
	for q := (api.ConfigListRequest{Consistency: consistency, Limit: 1000}); ; {
		try, cancel := context.WithTimeout(ctx, c.Timeout)
		page, err := cl.StoresPage(try, q)
		cancel()
		if err != nil {
			return nil, err
		}
		for _, r := range page.Stores {
			names = append(names, r.Store)
		}
		q.After = page.Next
		if q.After == "" {
			return names, nil
		}
	}
}

func (c *verifyCmd) verify(ctx context.Context, cl *client.Client, store string, report *verifyReport) error {
	for q := (api.VerifyRequest{Run: nuid.Next()}); ; {
		try, cancel := context.WithTimeout(ctx, c.Timeout)
		res, err := cl.Verify(try, store, q)
		cancel()
		if err != nil {
			return err
		}
		report.add(res)
		if res.Done {
			return nil
		}
	}
}

// verifyReport prints and counts what verifications have found.
type verifyReport struct {
	cmd    *verifyCmd
	env    *env
	stores int

	mu       sync.Mutex // guards what follows, and the output
	shown    *shown
	done     int
	replicas map[string]int // by state
}

func (r *verifyReport) add(res *api.VerifyResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if res.Done {
		r.done++
		if r.replicas == nil {
			r.replicas = make(map[string]int)
		}
		for _, replica := range res.Replicas {
			r.replicas[replica.State]++
		}
		r.print(res)
	}
	r.shown.say(func() string {
		line := fmt.Sprintf("%d of %s verified", r.done, english.Count(r.stores, "store"))
		if i := slices.IndexFunc(res.Replicas, func(r api.VerifiedReplica) bool { return !r.Done() }); i >= 0 {
			line += fmt.Sprintf("; %s is %s %s", res.Replicas[i].Node, res.Replicas[i].State, res.Store)
		}
		return line
	})
}

func (r *verifyReport) print(res *api.VerifyResponse) {
	flawed := slices.DeleteFunc(slices.Clone(res.Replicas), func(r api.VerifiedReplica) bool {
		return r.State == api.ReplicaSound
	})
	if len(flawed) == 0 && r.cmd.Quiet {
		return
	}
	r.shown.end()
	if r.cmd.JSON {
		json.NewEncoder(r.env.stdout).Encode(res) // run reports any write error
		return
	}
	if len(flawed) == 0 && res.Sound {
		fmt.Fprintf(r.env.stdout, "%s: sound; %s, %s\n",
			res.Store, english.Count(len(res.Replicas), "replica"), english.Count(res.Replicas[0].Events, "event"))
	}
	for _, replica := range flawed {
		fmt.Fprintf(r.env.stdout, "%s on %s: %s\n  problem: %s\n",
			res.Store, replica.Node, replica.State, shell.Cell(replica.Problem))
		if replica.Action != "" {
			fmt.Fprintf(r.env.stdout, "  action: %s\n", shell.Cell(replica.Action))
		}
	}
}

// end prints the summary, and fails unless all replicas are sound.
func (r *verifyReport) end() error {
	sound, repaired := r.replicas[api.ReplicaSound], r.replicas[api.ReplicaRepaired]
	damaged, unknown := r.replicas[api.ReplicaDamaged], r.replicas[api.ReplicaUnknown]
	if !r.cmd.JSON {
		fmt.Fprintf(r.env.stdout, "%s, %s: %d sound, %d repaired, %d damaged, %d unknown\n",
			english.Count(r.done, "store"), english.Count(sound+repaired+damaged+unknown, "replica"),
			sound, repaired, damaged, unknown)
	}
	if damaged+unknown > 0 {
		return fmt.Errorf("%s not known to be sound; see %s",
			english.Count(damaged+unknown, "replica"), documentURL("docs/operations/verifying.md"))
	}
	return nil
}
