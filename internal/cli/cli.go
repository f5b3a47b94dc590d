package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/api"
)

// Exit codes.
const (
	exitDone    = 0
	exitRefused = 1
	exitUsage   = 2
)

// commandLine lists the subcommands. Settings can come from flags, QUORATE_* variables or a YAML file.
type commandLine struct {
	File    kong.ConfigFlag `name:"config" help:"YAML file with the same names as the flags." type:"existingfile" placeholder:"FILE" env:"QUORATE_CONFIG"`
	Version versionFlag     `help:"Print the version and exit." env:"-"`

	Server       serverCmd       `cmd:"" help:"Run a node. Without flags: a durable cluster of one, with its data in ./data, on the default ports."`
	Dev          devCmd          `cmd:"" help:"Run three nodes in one process for experiments, and print what to try."`
	Store        storeCmd        `cmd:"" help:"Create, list, describe, change and delete stores."`
	Stream       streamCmd       `cmd:"" help:"Describe, truncate, limit, delete and erase streams."`
	Append       appendCmd       `cmd:"" help:"Append events to a stream."`
	Read         readCmd         `cmd:"" help:"Read a stream, a whole store, or all stores of a pattern; --follow waits for new events."`
	Snapshot     snapshotCmd     `cmd:"" help:"Keep, get, list and drop snapshots of aggregates."`
	Subscription subscriptionCmd `cmd:"" help:"Durable subscriptions: create, list, describe, fetch, acknowledge, replay, delete."`
	Follower     followerCmd     `cmd:"" help:"List and retire the consumers, views and feeds of patterns."`
	Schema       schemaCmd       `cmd:"" help:"Refuse malformed events, by one JSON Schema for many stores."`
	View         viewCmd         `cmd:"" help:"Keep tables of PostgreSQL in step with a store, from a file of SQL."`
	Console      consoleCmd      `cmd:"" help:"Print the address of the web console. For a user, the address is a one-time sign-in."`
	Feed         feedCmd         `cmd:"" help:"Send the events of a store, or of a pattern, into JetStream, or to a URL as webhooks."`
	Backup       backupCmd       `cmd:"" help:"Back up a store, or the whole cluster, once or continuously."`
	Restore      restoreCmd      `cmd:"" help:"Restore a store under any name, or a whole cluster, up to any time."`
	Export       exportCmd       `cmd:"" help:"Write a store's events as NDJSON, for people and other programs."`
	Import       importCmd       `cmd:"" help:"Append events from NDJSON in their order; events that exist already are skipped."`
	Verify       verifyCmd       `cmd:"" help:"Check every replica of stores against its checksums and the other replicas, and repair damage."`
	Recover      recoverCmd      `cmd:"" help:"Recover stores that have lost most of their replicas. Run it on stopped nodes."`
	Config       configCmd       `cmd:"" help:"Change several stores together, and show the history of changes."`
	Cluster      clusterCmd      `cmd:"" help:"Show nodes, leaders and alerts; add, remove and replace nodes."`
	Auth         authCmd         `cmd:"" help:"Manage users and their roles."`
	Watch        watchCmd        `cmd:"" help:"Print the cluster's own events as they happen."`
	Build        versionCmd      `cmd:"" name:"version" help:"Print the version, and the commit it was built from."`
	Completion   completionCmd   `cmd:"" help:"Print a shell script that completes commands, flags and names of stores."`
	Health       healthCmd       `cmd:"" help:"Ask a node's /readyz; exit code 0 when it is ready. For container health checks."`

	settings fileConfig // the content of File
}

// env is the environment in which a subcommand runs.
type env struct {
	ctx            context.Context
	stdin          io.Reader
	typed          bool // stdin is a terminal
	stdout, stderr io.Writer
	hangups        hangups
	ignored        ignoredKeys

	session // set if the command connects to a cluster
}

// Main runs the command line of this process, and returns the exit code. described is the output of
// git describe --long for this build, or empty.
func Main(described string) int {
	commit = described
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	e := &env{ctx: ctx, stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, hangups: catchHangups()}
	return run(e, os.Args[1:])
}

// Process is what the operating system gives a command.
type Process struct {
	Args           []string // without the program's name
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Hangups        chan os.Signal // receives SIGHUP
}

// Run is Main for a simulated process. Cancelling ctx acts like SIGINT.
func Run(ctx context.Context, p Process) int {
	e := &env{ctx: ctx, stdin: p.Stdin, stdout: p.Stdout, stderr: p.Stderr, hangups: hangups{signals: p.Hangups}}
	return run(e, p.Args)
}

// run carries out one command line and returns the exit code.
func run(e *env, args []string) int {
	running, end := context.WithCancel(e.ctx)
	defer end()
	out := &printed{Writer: e.stdout}
	in, isFile := e.stdin.(*os.File)
	e = &env{
		ctx:     running,
		stdin:   &interruptible{ctx: running, from: e.stdin},
		typed:   isFile && isTerminal(in),
		stdout:  escaping{out},
		stderr:  escaping{e.stderr},
		hangups: e.hangups,
	}
	if len(args) > 0 && args[0] == completeVerb {
		return complete(e, args[1:])
	}
	if len(args) > 0 && args[0] == "help" {
		args = append(slices.Clone(args[1:]), "--help")
	}
	var c commandLine
	exited := -1
	parser, err := newParser(&c,
		kong.Writers(e.stdout, e.stderr),
		kong.Exit(func(code int) { exited = code; panic(exitPanic{}) }),
		kong.Bind(e),
	)
	if err != nil {
		fmt.Fprintln(e.stderr, "quorate:", err)
		return exitUsage
	}
	ctx, code := parse(parser, args, &exited)
	if ctx == nil {
		if code == exitDone && out.err != nil { // --version could not be written
			return report(e.stderr, out.err)
		}
		return healthCode(args, code)
	}
	if printsData(ctx) && !isTerminal(out) {
		e.stdout = out
	}
	e.ignored = c.settings.ignoredBy(ctx.Flags())
	printOrigins(e.stderr, ctx)
	warnOfMistyped(e.stderr, ctx, os.Environ())
	forgetOtherCommands(ctx)
	if commandOf(ctx) != "server" {
		go e.hangups.endWithTerminal(running, end)
	}
	if err = checkStore(ctx); err == nil {
		err = ctx.Run(e)
	}
	if err == nil && commandOf(ctx) != "health" { // the result of health is its exit code, not its output
		err = out.err
	}
	defer e.end(err)
	if err == nil {
		return exitDone
	}
	code = report(e.stderr, e.explain(ctx, err))
	if advice := unquoted(ctx); advice != "" &&
		(errors.Is(err, api.ErrBadName) || errors.Is(err, api.ErrStoreNotFound)) {
		fmt.Fprintln(e.stderr, advice)
	}
	return code
}

func newParser(c *commandLine, options ...kong.Option) (*kong.Kong, error) {
	return kong.New(c, append([]kong.Option{
		kong.Name("quorate"),
		kong.Description("An event-store cluster that speaks NATS. Start with: quorate dev"),
		kong.DefaultEnvars("QUORATE"),
		kong.PostBuild(emptyIsUnset), // must follow DefaultEnvars, which assigns the variables
		kong.PostBuild(meant),
		kong.PostBuild(addExamples),
		kong.ValueFormatter(helpOf),
		kong.Configuration(func(r io.Reader) (_ kong.Resolver, err error) {
			c.settings, err = loadYAML(r)
			return c.settings, err
		}),
		kong.Resolvers(addVariables),
		kong.Vars{"version": "quorate " + api.Version},
		kong.WithHyphenPrefixedParameters(true), // --expected-version -1
		kong.UsageOnError(),
		kong.ExplicitGroups([]kong.Group{{
			Key: commonGroup, Title: "Connection flags, which may also come before the command:",
		}}),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true}),
	}, options...)...)
}

// forgetOtherCommands frees the description of the commands that do not run, which takes some megabytes.
func forgetOtherCommands(ctx *kong.Context) {
	for node := ctx.Selected(); node != nil && node.Parent != nil; node = node.Parent {
		node.Parent.Children = []*kong.Node{node}
	}
}

type exitPanic struct{}

// parse returns nil and an exit code when there is nothing to run: help or version was asked for,
// or the usage is wrong.
func parse(parser *kong.Kong, args []string, exited *int) (ctx *kong.Context, code int) {
	defer func() {
		if r := recover(); r != nil {
			if _, ok := r.(exitPanic); !ok {
				panic(r)
			}
			ctx, code = nil, *exited
		}
	}()
	ctx, err := parser.Parse(emptyLeftOut(parser.Stderr, parser.Model.Node,
		commonAfterCommand(parser.Model.Node, args)))
	if err == nil {
		err = refuseEmpty(ctx)
	}
	if err == nil {
		return ctx, exitDone
	}
	if out, ok := unescaped(parser.Stdout).(*printed); ok && out.err != nil { // --help could not be written
		return nil, report(parser.Stderr, out.err)
	}
	fmt.Fprintf(parser.Stderr, "quorate: %s\n", blame(err))
	var perr *kong.ParseError
	if errors.As(err, &perr) && perr.Context != nil {
		if advice := unquoted(perr.Context); advice != "" {
			fmt.Fprintln(parser.Stderr, advice)
		}
		fmt.Fprintf(parser.Stderr, "Try: %s --help\n", perr.Context.Model.Name+commandPath(perr.Context))
	}
	return nil, exitUsage
}

func commandPath(ctx *kong.Context) string {
	if node := ctx.Selected(); node != nil {
		return " " + node.FullPath()[len(ctx.Model.Name)+1:]
	}
	return ""
}

// usageError is a mistake in the command line that only the command itself can see.
type usageError struct{ error }

func usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// remark is an error with context from the command: a line number, how much is done, or how to resume.
type remark struct {
	error
	words string
}

func remarkf(err error, format string, args ...any) error {
	words := fmt.Sprintf(format, args...)
	if r, ok := err.(*remark); ok {
		return &remark{r.error, r.words + "; " + words}
	}
	return &remark{err, words}
}

func (r *remark) Error() string { return r.error.Error() + " (" + r.words + ")" }
func (r *remark) Unwrap() error { return r.error }

// report prints the error to w, with its name first and any remark last, and returns the exit code. It omits
// the text that package client wraps around an error from the cluster, such as the subject.
func report(w io.Writer, err error) int {
	remarked := ""
	if r, ok := errors.AsType[*remark](err); ok {
		remarked = " (" + r.words + ")"
	}
	var usage usageError
	var known *api.Error
	switch {
	case errors.As(err, &usage):
		fmt.Fprintln(w, "quorate:", err)
		return exitUsage
	case errors.As(err, &known):
		fmt.Fprintf(w, "%s: %s%s\n", known.Name, known.Description, remarked)
	case errors.Is(err, context.Canceled): // commands meant to end this way (servers, --follow, watch) return nil
		fmt.Fprintf(w, "quorate: interrupted before it was done%s\n", remarked)
	default:
		fmt.Fprintln(w, "quorate:", err)
	}
	return exitRefused
}
