package cli

import (
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/internal/base/shell"
)

// commonGroup is the group of the flags of clientFlags.
const commonGroup = "cluster"

// isCommon reports whether the flag is one of clientFlags.
func isCommon(f *kong.Flag) bool { return f.Group != nil && f.Group.Key == commonGroup }

// anyCommon returns a command that has the common flags, and no others of its own.
func anyCommon(app *kong.Node) *kong.Node {
	for _, leaf := range app.Leaves(false) {
		if len(leaf.Flags) > 0 && !slices.ContainsFunc(leaf.Flags, func(f *kong.Flag) bool { return !isCommon(f) }) {
			return leaf
		}
	}
	return &kong.Node{}
}

// flagAt returns the common or global flag at the start of words, if there is one, and the number of words
// that the flag and its value occupy.
func flagAt(any *kong.Node, words []string) (f *kong.Flag, n int) {
	name, _, valued := strings.Cut(words[0], "=")
	if len(name) > 2 && name[0] == '-' && name[1] != '-' { // -sURL
		name, valued = name[:2], true
	}
	f = flagOf(any, name)
	if f != nil && !valued && !f.IsBool() {
		return f, min(2, len(words))
	}
	return f, 1
}

// splitCommon separates the common flags and their values from the other words.
func splitCommon(app *kong.Node, args []string) (common, rest []string) {
	any := anyCommon(app)
	for len(args) > 0 && args[0] != "--" {
		f, n := flagAt(any, args)
		if f != nil && isCommon(f) {
			common = append(common, args[:n]...)
		} else {
			rest = append(rest, args[:n]...) // other words, including --config FILE
		}
		args = args[n:]
	}
	return common, append(rest, args...)
}

// commonAfterCommand moves common flags that precede the command, or stand between its words, to after the command,
// where kong expects them. This allows: quorate --server URL store list.
func commonAfterCommand(app *kong.Node, args []string) []string {
	any, node, end := anyCommon(app), app, 0
	for end < len(args) && len(node.Children) > 0 {
		_, n := flagAt(any, args[end:])
		if i := slices.IndexFunc(node.Children, func(c *kong.Node) bool {
			return c.Name == args[end] || slices.Contains(c.Aliases, args[end])
		}); i >= 0 {
			node = node.Children[i]
		}
		end += n
	}
	common, words := splitCommon(app, args[:end])
	return slices.Concat(words, common, args[end:])
}

// emptyLeftOut removes common flags with an empty value, such as -s "$URL" when URL is unset, and prints a
// note. Scripts pass variables that may be empty, and empty environment variables are ignored in the same
// way.
func emptyLeftOut(w io.Writer, app *kong.Node, args []string) (kept []string) {
	any := anyCommon(app)
	for len(args) > 0 && args[0] != "--" {
		f, n := flagAt(any, args)
		_, value, given := strings.Cut(args[0], "=")
		if n == 2 {
			value, given = args[1], true
		}
		if f != nil && isCommon(f) && f.Target.Kind() == reflect.String && given && shell.Unquoted(value) == "" {
			fmt.Fprintf(w, "quorate: --%s is empty, and counts as left out\n", f.Name)
		} else {
			kept = append(kept, args[:n]...)
		}
		args = args[n:]
	}
	return append(kept, args...)
}

func commandOf(ctx *kong.Context) string {
	if node := ctx.Selected(); node != nil {
		return node.FullPath()[len(ctx.Model.Name)+1:]
	}
	return ""
}

// printOrigins prints the flags of a client command that were set by a variable or the file. Otherwise a
// variable left over in a shell could silently change what is written or read. The connection flags are
// exempt, since variables are meant for them. It also notes a list that is empty, and warns if a path keeps the
// meaning that ~ had in earlier versions.
func printOrigins(w io.Writer, ctx *kong.Context) {
	asks := slices.ContainsFunc(ctx.Flags(), isCommon)
	for _, p := range ctx.Path {
		if f := p.Flag; asks && f != nil && !p.Resolved && f.IsSlice() && f.Target.Len() == 0 {
			fmt.Fprintf(w, "quorate: --%s is empty, and counts as left out\n", f.Name)
		}
	}
	for _, flag := range ctx.Flags() {
		if from := origin(ctx, flag); asks && from != "" && !isCommon(flag) && flag.Name != "config" {
			fmt.Fprintf(w, "quorate: --%s %v applies; it comes from %s\n", flag.Name, shownValue(flag), from)
		}
		if path, ok := flag.Target.Interface().(string); ok && flag.Tag.Type == "path" && strings.HasPrefix(path, "~") {
			meant, _ := shell.ExpandPath(path)
			fmt.Fprintf(w, "quorate: --%s is the directory named %q here, as for earlier versions; "+
				"move it to %s, which the name stands for\n", flag.Name, path, meant)
		}
	}
}

// warnOfMistyped warns about environment variables that look misspelt. A misspelt flag or key in the file is an
// error, but a variable that begins with QUORATE_ may belong to another program.
func warnOfMistyped(w io.Writer, ctx *kong.Context, environ []string) {
	const prefix = "QUORATE_"
	var known, read []string // read omits the variables of flags that work only on the command line
	kong.Visit(ctx.Model, func(node kong.Visitable, next kong.Next) error {
		if v, ok := node.(*kong.Value); ok {
			names := append([]string{prefix + strings.ToUpper(strings.ReplaceAll(v.Name, "-", "_"))}, v.Tag.Envs...)
			known = append(known, names...)
			if v.Flag != nil && !typedOnly(v.Flag) {
				read = append(read, names...)
			}
		}
		return next(nil)
	})
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		if typed, ours := strings.CutPrefix(name, prefix); ours && !slices.Contains(known, name) {
			if meant := shell.Closest(name, read, len(typed)/4); meant != "" {
				fmt.Fprintf(w, "quorate: the variable %s is unknown; did you mean %s?\n", name, meant)
			}
		}
	}
}

func shownValue(flag *kong.Flag) any {
	if flag.Tag.Has("secret") {
		return "…"
	}
	return reflect.Indirect(flag.Target).Interface()
}
