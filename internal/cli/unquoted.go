package cli

import (
	"os"
	"slices"

	"github.com/alecthomas/kong"
)

// takesPattern reports whether the command's argument for a store has the tag pattern.
func takesPattern(ctx *kong.Context) bool {
	node := ctx.Selected()
	return node != nil &&
		slices.ContainsFunc(node.Positional, func(p *kong.Positional) bool { return p.Tag.Has("pattern") })
}

// unquoted returns advice if the store argument is the name of a file, as when a shell has expanded a
// pattern. Otherwise it returns "".
func unquoted(ctx *kong.Context) string {
	if !takesPattern(ctx) {
		return ""
	}
	for _, p := range ctx.Path {
		if p.Positional == nil || !p.Positional.Tag.Has("pattern") {
			continue
		}
		name := ctx.Value(p).String() // the target is not set yet if parsing has failed
		if _, err := os.Lstat(name); err == nil {
			return name + " is a file here; if the shell has put it in place of a pattern, use quotes, as in 'tenant-*'"
		}
	}
	return ""
}
