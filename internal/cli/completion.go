package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// completeVerb is the hidden first argument with which a shell requests completions.
const completeVerb = "__complete"

// scripts holds the completion script for each shell. bash splits words at = and :, so its script passes the
// whole line; the others pass the words.
var scripts = map[string]string{
	"bash": `_quorate() {
  local IFS=$'\n' found
  found=($("$1" __complete line "${COMP_LINE:0:COMP_POINT}" 2>/dev/null))
  if [ "${found[0]}" = :files ]; then
    compopt -o filenames 2>/dev/null
    COMPREPLY=($(compgen -f -- "$2"))
  else
    COMPREPLY=("${found[@]%%$'\t'*}")
  fi
}
complete -F _quorate quorate
`,
	"zsh": `#compdef quorate
_quorate() {
  local -a found names
  found=("${(@f)$("${words[1]}" __complete words "${(@)words[2,CURRENT]}" 2>/dev/null)}")
  if [[ "${found[1]}" == :files ]]; then
    _files
  elif [[ -n "${found[1]}" ]]; then
    names=("${(@)found%%$'\t'*}")
    found=("${(@)found/$'\t'/  -- }")
    compadd -l -d found -a names
  fi
}
if [ "${funcstack[1]}" = _quorate ]; then _quorate; else compdef _quorate quorate; fi
`,
	"fish": `function __quorate_complete
  set -l words (commandline -opc) (commandline -ct)
  set -l found ($words[1] __complete words $words[2..-1] 2>/dev/null)
  if test "$found[1]" = :files
    __fish_complete_path (commandline -ct)
  else
    printf '%s\n' $found
  end
end
complete -c quorate -f -a '(__quorate_complete)'
`,
}

type completionCmd struct {
	Shell string `arg:"" optional:"" help:"bash, zsh or fish. Default: the one that $SHELL names."`
}

// Help explains where to install the script.
func (c *completionCmd) Help() string {
	return `bash: quorate completion bash > ~/.local/share/bash-completion/completions/quorate
zsh:  quorate completion zsh > a directory of $fpath, as _quorate; or in ~/.zshrc, after compinit: source <(quorate completion zsh)
fish: quorate completion fish > ~/.config/fish/completions/quorate.fish`
}

func (c *completionCmd) Run(e *env) error {
	shell := strings.ToLower(cmp.Or(c.Shell, filepath.Base(os.Getenv("SHELL"))))
	script, known := scripts[shell]
	if !known {
		return usagef("%q: there is completion for bash, zsh and fish: quorate completion bash", shell)
	}
	_, err := io.WriteString(e.stdout, script)
	return err
}

// proposal is a completion candidate and its description.
type proposal struct{ text, help string }

var filesProposed = []proposal{{text: ":files"}} // asks the shell to complete file names itself

// complete prints the completions for the end of the command line.
func complete(e *env, args []string) int {
	if len(args) < 2 {
		return exitUsage
	}
	words, cut := args[1:], 0
	if args[0] == "line" {
		words = splitLine(args[1])[1:]
		cut = strings.LastIndexAny(words[len(words)-1], "=:") + 1
	}
	parser, err := newParser(new(commandLine), kong.Bind(e))
	if err != nil {
		return exitUsage
	}
	quiet := &env{ctx: e.ctx, stdin: strings.NewReader(""), stdout: io.Discard, stderr: io.Discard}
	for _, p := range propose(quiet, parser.Model.Node, words) {
		if len(p.text) < cut || p.text == filesProposed[0].text {
			cut = 0
		}
		line := p.text[cut:]
		if help, _, _ := strings.Cut(p.help, "\n"); help != "" {
			line += "\t" + help
		}
		fmt.Fprintln(e.stdout, line)
	}
	return exitDone
}

// splitLine splits a command line into words as a shell would. The last word may be incomplete.
func splitLine(line string) []string {
	words, word := []string{}, strings.Builder{}
	quote, escaped := rune(0), false
	for _, r := range line {
		switch {
		case escaped:
			word.WriteRune(r)
			escaped = false
		case r == '\\' && quote != '\'':
			escaped = true
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
		case quote == 0 && (r == ' ' || r == '\t'):
			if word.Len() > 0 {
				words = append(words, word.String())
				word.Reset()
			}
		default:
			word.WriteRune(r)
		}
	}
	words = append(words, word.String())
	if len(words) == 1 {
		words = append(words, "")
	}
	return words
}

// propose returns the completions for the last word, which may be empty, given the words before it.
func propose(e *env, app *kong.Node, words []string) []proposal {
	last := words[len(words)-1]
	common, rest := splitCommon(app, words[:len(words)-1])
	node, arguments := app, []string{}
	var open *kong.Flag // the flag whose value comes next
	for _, word := range rest {
		name, _, valued := strings.Cut(word, "=")
		switch {
		case open != nil:
			open = nil
		case strings.HasPrefix(word, "-") && len(word) > 1:
			if f := flagOf(node, name); f != nil && !valued && !f.IsBool() {
				open = f
			}
		case len(node.Children) > 0:
			i := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return n.Name == word })
			if i < 0 {
				return nil
			}
			node = node.Children[i]
		default:
			arguments = append(arguments, word)
		}
	}
	if n := len(common); n > 0 && open == nil {
		if f := flagOf(anyCommon(app), common[n-1]); f != nil && !f.IsBool() && len(words) > 1 &&
			words[len(words)-2] == common[n-1] {
			open, common = f, common[:n-1]
		}
	}
	if name, typed, valued := strings.Cut(last, "="); valued && strings.HasPrefix(last, "--") {
		var out []proposal
		if f := cmp.Or(flagOf(node, name), flagOf(anyCommon(app), name)); f != nil {
			for _, p := range beginning(typed, valuesOf(f)) {
				out = append(out, proposal{name + "=" + p.text, p.help})
			}
		}
		return out
	}
	switch {
	case open != nil:
		return beginning(last, valuesOf(open))
	case strings.HasPrefix(last, "-"):
		var out []proposal
		flags := node.AllFlags(true)
		if len(node.Children) > 0 {
			flags = append(flags, anyCommon(app).Flags)
		}
		for _, group := range flags {
			for _, f := range group {
				out = append(out, proposal{"--" + f.Name, f.Help})
			}
		}
		return beginning(last, out)
	case len(node.Children) > 0:
		var out []proposal
		for _, n := range node.Children {
			if !n.Hidden {
				out = append(out, proposal{n.Name, n.Help})
			}
		}
		return beginning(last, out)
	case len(arguments) < len(node.Positional):
		return beginning(last, argumentsFor(e, node, node.Positional[len(arguments)].Name, arguments, common, last))
	}
	return nil
}

func beginning(typed string, all []proposal) []proposal {
	return slices.DeleteFunc(slices.Clone(all), func(p proposal) bool {
		return !strings.HasPrefix(p.text, typed) && !strings.HasPrefix(p.text, ":")
	})
}

func flagOf(node *kong.Node, name string) *kong.Flag {
	for _, group := range node.AllFlags(false) {
		for _, f := range group {
			if name == "--"+f.Name || f.Short != 0 && name == "-"+string(f.Short) ||
				slices.Contains(f.Aliases, strings.TrimPrefix(name, "--")) {
				return f
			}
		}
	}
	return nil
}

// valuesOf returns the possible values of a flag, if they are known.
func valuesOf(f *kong.Flag) []proposal {
	var out []proposal
	switch {
	case f.Enum != "":
		for _, text := range f.EnumSlice() {
			out = append(out, proposal{text: text})
		}
	case f.Name == "role":
		for _, role := range api.AllRoles() {
			out = append(out, proposal{text: string(role)})
		}
	case f.Name == "context":
		for _, name := range knownContexts() {
			out = append(out, proposal{text: name})
		}
	case f.Tag.Type == "path" || f.Tag.Type == "existingfile":
		return filesProposed
	}
	return out
}

// completeTimeout bounds how long a person waits for names from a cluster.
const completeTimeout = 2 * time.Second

// maxProposed bounds how many names of streams are proposed.
const maxProposed = 200

// argumentsFor returns the completions for an argument. Names are fetched from the cluster that the common
// flags and the environment select.
func argumentsFor(e *env, node *kong.Node, argument string, before, common []string, typed string) []proposal {
	group := ""
	if node.Parent != nil {
		group = node.Parent.Name
	}
	var list func(ctx context.Context) ([]string, error)
	switch {
	case node.Name == "create" && argument == "name": // a new name cannot be completed
		return nil
	case argument == "file":
		return filesProposed
	case argument == "shell":
		return []proposal{{text: "bash"}, {text: "fish"}, {text: "zsh"}}
	case argument == "store" || group == "store":
		list = e.stores
	case argument == "name" && group == "subscription":
		list = func(ctx context.Context) ([]string, error) { return e.subscriptions(before[0])(ctx) }
	case argument == "stream":
		list = func(ctx context.Context) ([]string, error) { return streamsOf(ctx, e.client, before[0], typed) }
	default:
		return nil
	}
	found := make(chan []proposal, 1)
	ctx, cancel := context.WithTimeout(e.ctx, completeTimeout)
	defer cancel()
	go func() { // ends soon after ctx is done, at the latest with the process
		var out []proposal
		defer func() { found <- out }()
		var c commandLine
		parser, err := newParser(&c, kong.Bind(e))
		if err != nil {
			return
		}
		if _, err := parser.Parse(slices.Concat([]string{"store", "list"}, common)); err != nil {
			return
		}
		if _, _, err := c.Store.List.connect(e); err != nil {
			return
		}
		names, _ := list(ctx)
		for _, name := range names {
			out = append(out, proposal{text: name})
		}
	}()
	select {
	case out := <-found:
		return out
	case <-ctx.Done():
		return nil
	}
}

func streamsOf(ctx context.Context, cl *client.Client, store, begin string) (names []string, err error) {
	for s, err := range cl.Store(store).Streams(ctx, begin) {
		if err != nil || len(names) == maxProposed {
			return names, err
		}
		names = append(names, s.Name)
	}
	return names, nil
}
