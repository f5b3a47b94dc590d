package console

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// command is a command line that does what a page does.
type command struct {
	name        string
	args, flags []string
}

// Command starts a command line. Empty arguments are left out.
func (v *visit) Command(name string, args ...string) *command {
	c := &command{name: name, args: slices.DeleteFunc(args, func(arg string) bool { return arg == "" })}
	if v.console.Prefix != api.DefaultPrefix {
		c.With("prefix", v.console.Prefix)
	}
	return c
}

// With adds the flag once for each value that is not empty.
func (c *command) With(flag string, values ...string) *command {
	for _, value := range values {
		if strings.HasPrefix(value, "-") {
			c.flags = append(c.flags, "--"+flag+"="+quote(value))
		} else if value != "" {
			c.flags = append(c.flags, "--"+flag+" "+quote(value))
		}
	}
	return c
}

// On adds a flag that has no value.
func (c *command) On(flag string) *command {
	c.flags = append(c.flags, "--"+flag)
	return c
}

// Parts returns the pieces of the command line. A line should not break within a piece.
func (c *command) Parts() []string {
	words, args := []string{"quorate", c.name}, make([]string, len(c.args))
	for i, arg := range c.args {
		args[i] = quote(arg)
	}
	if slices.ContainsFunc(c.args, func(arg string) bool { return arg[0] == '-' }) {
		return slices.Concat(words, c.flags, []string{"--"}, args)
	}
	return slices.Concat(words, args, c.flags)
}

var harmless = regexp.MustCompile(`^[A-Za-z0-9_.,:/@+-]+$`)

// quote quotes a word for a POSIX shell. Invisible characters are written as byte escapes.
func quote(word string) string {
	if harmless.MatchString(word) {
		return word
	}
	var out strings.Builder
	for _, r := range word {
		switch {
		case r == '\'':
			out.WriteString(`'\''`)
		case r < ' ' || hidden(r):
			out.WriteString(`'$'`)
			for _, b := range []byte(string(r)) {
				fmt.Fprintf(&out, `\%03o`, b)
			}
			out.WriteString(`''`)
		default:
			out.WriteRune(r)
		}
	}
	return "'" + out.String() + "'"
}
