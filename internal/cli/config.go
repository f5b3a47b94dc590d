package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/internal/base/shell"
)

// fileConfig is a YAML file whose keys are the names of the server's flags:
//
//	name: n1
//	data: /var/lib/quorate
//	join: [10.0.0.2:6222, 10.0.0.3:6222]
//
// A flag overrides the environment, the environment overrides the file, and the file overrides the default.
type fileConfig struct {
	file   string
	values map[string]yaml.Node // by the flag's name
	keys   map[string]string    // as the file spells them
}

var _ kong.Resolver = fileConfig{}

// fileValue is the literal text of a flag's value in the file. Decoding it into YAML's own types would alter
// values such as 007 or 1.10.
type fileValue struct {
	texts     []string
	key, file string
}

// loadYAML uses version 3 of the library, because version 4 refuses files that released builds read, such as one with
// \' between double quotes.
func loadYAML(r io.Reader) (fileConfig, error) {
	c := fileConfig{file: "the configuration file", values: map[string]yaml.Node{}, keys: map[string]string{}}
	if f, ok := r.(*os.File); ok {
		c.file = f.Name()
	}
	var values map[string]yaml.Node
	documents := yaml.NewDecoder(r)
	err := documents.Decode(&values)
	if err != nil && !errors.Is(err, io.EOF) { // an empty file is valid
		return c, fmt.Errorf("%s is not YAML with a key a line: %w", c.file, err)
	}
	if err == nil && !errors.Is(documents.Decode(new(any)), io.EOF) {
		return c, fmt.Errorf("%s has a second document, after ---; put all keys into one", c.file)
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		name := strings.ReplaceAll(strings.ToLower(strings.TrimSpace(key)), "_", "-")
		if other, twice := c.keys[name]; twice {
			return c, fmt.Errorf("%s sets %s twice, as %s and %s; leave one", c.file, name, other, key)
		}
		c.values[name], c.keys[name] = values[key], key
	}
	return c, nil
}

// addVariables is a kong resolver that adds up the variables of a list that has several names. Only with a
// resolver installed does kong let a flag override a variable whose value cannot be parsed.
var addVariables = kong.ResolverFunc(func(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	if values := variablesOf(flag); len(values) > 1 && flag.IsSlice() && len(flag.Aliases) > 0 {
		return fileValue{texts: values, key: strings.Join(flag.Envs, " or "), file: "the environment"}, nil
	}
	return nil, nil
})

// emptyIsUnset treats empty environment variables, which compose files and scripts often leave, as unset.
// Flags tagged emptyisvalue or protects are exempt. It also gives each alias of a flag its own variable.
func emptyIsUnset(k *kong.Kong) error {
	return kong.Visit(k.Model, func(node kong.Visitable, next kong.Next) error {
		if f, ok := node.(*kong.Flag); ok {
			for _, alias := range f.Aliases {
				if len(f.Envs) > 0 {
					f.Envs = append(f.Envs, variableOf(alias))
				}
			}
			if !f.Tag.Has("emptyisvalue") && !f.Tag.Has("protects") {
				f.Envs = slices.DeleteFunc(f.Envs, func(name string) bool {
					v, set := os.LookupEnv(name)
					return set && shell.Unquoted(v) == ""
				})
			}
			f.Tag.Envs = f.Envs
		}
		return next(nil)
	})
}

func variableOf(flag string) string {
	return "QUORATE_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// typedOnly reports whether the flag can be given only on the command line. Such a flag has no environment
// variable, because one would do harm or would clash with another command's flag of the same name.
func typedOnly(f *kong.Flag) bool { return f.Tag.Get("env") == "-" }

// Validate rejects keys that match no flag, so that a misspelt key does not go unnoticed.
func (c fileConfig) Validate(app *kong.Application) error {
	known := map[string]bool{}
	kong.Visit(app, func(node kong.Visitable, next kong.Next) error {
		if f, ok := node.(*kong.Flag); ok && !typedOnly(f) {
			known[f.Name] = true
			for _, alias := range f.Aliases {
				known[alias] = true
			}
		}
		return next(nil)
	})
	for _, name := range slices.Sorted(maps.Keys(c.keys)) {
		if !known[name] {
			return fmt.Errorf("%s has the key %q, which no flag has%s; see quorate server --help",
				c.file, c.keys[name], shell.DidYouMean(name, slices.Collect(maps.Keys(known))))
		}
	}
	return nil
}

// Resolve returns the flag's value in the file. The values of a list add up if they are given under several of its
// names, as they do on the command line.
func (c fileConfig) Resolve(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	if typedOnly(flag) || len(variablesOf(flag)) > 0 {
		return nil, nil
	}
	all := fileValue{file: c.file}
	for _, name := range append([]string{flag.Name}, flag.Aliases...) {
		node, said := c.values[name]
		if !said || all.texts != nil && !flag.IsSlice() {
			continue
		}
		texts, err := textsOf(&node, flag)
		if err != nil {
			return nil, fmt.Errorf("%w (%s in %s)", err, c.keys[name], c.file)
		}
		if texts != nil || flag.Tag.Has("protects") { // an unfilled template must not turn a protection off
			all.texts, all.key = append(append([]string{}, all.texts...), texts...), c.keys[name]
		}
	}
	if all.key == "" {
		return nil, nil
	}
	return all, nil
}

// variablesOf returns the values of those variables of the flag that are set.
func variablesOf(flag *kong.Flag) (values []string) {
	for _, name := range flag.Envs {
		if value, set := os.LookupEnv(name); set {
			values = append(values, value)
		}
	}
	return values
}

// textsOf returns the text of a YAML value, or the texts of a list, as they would be passed to the flag. It
// returns nil for a key without a value.
func textsOf(node *yaml.Node, flag *kong.Flag) ([]string, error) {
	switch node.Kind {
	case yaml.AliasNode:
		return textsOf(node.Alias, flag)
	case yaml.ScalarNode:
		home := node.Value == "~" && flag.Tag.Type == "path" // YAML reads ~ as null
		if node.Tag == "!!null" && !home {
			return nil, nil
		}
		return []string{node.Value}, nil
	case yaml.SequenceNode:
		texts := []string{}
		for _, item := range node.Content {
			more, err := textsOf(item, flag)
			if err != nil {
				return nil, err
			}
			texts = append(texts, more...)
		}
		return texts, nil
	}
	return nil, errors.New("needs a value or a list, not a section")
}
