package cli

import (
	"errors"
	"fmt"
	"math/big"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/shell"
)

// meant installs one parser for every flag and argument, so that a text means the same in a flag, a variable
// and the file. The field's type decides how it is parsed. For strings, the tag type decides, or else the
// placeholder that --help shows:
//
//	name                 without spaces and quotes around it; also the arguments STORE, STREAM and NAME
//	path, DIR, FILE      with ~, ~user and $VARIABLE; an existingfile must be there, too
//	address, HOST:PORT   missing parts come from the default, or from the tags host and port
//	servers              URLs of nodes, separated by commas or spaces
//	size                 for numbers: a size in bytes
//	none                 unchanged, as for types, tags, data and descriptions
func meant(k *kong.Kong) error {
	flags := map[string]bool{}
	return kong.Visit(k.Model, func(node kong.Visitable, next kong.Next) error {
		if v, ok := node.(*kong.Value); ok && (v.Flag == nil || v.Name != "help" && v.Name != "version") {
			v.Mapper = meaning{isBool: elementOf(v.Target.Type()).Kind() == reflect.Bool, flags: flags}
			if strings.Contains(v.Help, ".md") { // the search would take a fifth of each command's start
				v.Help = documents.ReplaceAllStringFunc(v.Help, documentURL)
			}
			if kind := kinds[v.Tag.PlaceHolder]; v.Tag.Type == "" && v.Flag != nil {
				v.Tag.Type = kind
			}
			flags["--"+v.Name] = v.Flag != nil || flags["--"+v.Name]
		}
		return next(nil)
	})
}

// kinds maps a flag's placeholder to its type.
var kinds = map[string]string{"DIR": "path", "FILE": "path", "HOST:PORT": "address", "HOST[:PORT]": "address"}

func elementOf(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	return t
}

// meaning is the kong.Mapper that parses the values of all flags and arguments.
type meaning struct {
	isBool bool
	flags  map[string]bool // the flags of all commands
}

func (m meaning) IsBool() bool { return m.isBool }

// Decode pops a value from the scanner and parses it into target.
func (m meaning) Decode(ctx *kong.DecodeContext, target reflect.Value) error {
	v := ctx.Value
	if m.isBool && ctx.Scan.Peek().Type != kong.FlagValueToken { // a bare --flag is true and consumes no token
		return m.set(v, []string{"true"}, target)
	}
	if next := ctx.Scan.Peek(); v.Tag.Has("alone") && (next.IsEOL() ||
		next.Type == kong.UntypedToken && strings.HasPrefix(next.String(), "-") && next.String() != "-") {
		return m.set(v, []string{v.Tag.Get("alone")}, target)
	}
	tokens := []kong.Token{}
	if v.Flag == nil && v.IsCumulative() {
		tokens = ctx.Scan.PopWhile(func(t kong.Token) bool { return t.IsValue() })
	} else {
		token, err := ctx.Scan.PopValue("a")
		if err != nil {
			return err
		}
		if token.IsEOL() {
			return errors.New("needs a value")
		}
		if next, _, _ := strings.Cut(token.String(), "="); v.Flag != nil &&
			token.Type == kong.UntypedToken && m.flags[next] {
			return fmt.Errorf("needs a value, and %s is a flag; if it is meant as the value: --%s=%s",
				next, v.Name, token)
		}
		tokens = append(tokens, token)
	}
	var texts []string
	where := ""
	for _, t := range tokens {
		switch said := t.Value.(type) {
		case fileValue:
			texts, where = append(texts, said.texts...), fmt.Sprintf(" (%s in %s)", said.key, said.file)
		default:
			texts = append(texts, fmt.Sprint(said))
		}
	}
	err := refuseUnprotected(v, texts)
	if err == nil {
		err = m.set(v, texts, target)
	}
	if err != nil && where != "" {
		return fmt.Errorf("%w%s", err, where)
	}
	return err
}

// set parses the texts into target. If target is a slice, the items are appended.
func (m meaning) set(v *kong.Value, texts []string, target reflect.Value) error {
	if v.IsSlice() {
		for _, text := range texts {
			items := []string{text}
			if v.Tag.Sep != -1 {
				items = strings.FieldsFunc(shell.Unquoted(text), separates)
			}
			for _, text := range items {
				item := reflect.New(target.Type().Elem()).Elem()
				if err := understand(v, text, item); err != nil {
					return err
				}
				target.Set(reflect.Append(target, item))
			}
		}
		return nil
	}
	if target.Kind() == reflect.Pointer {
		target.Set(reflect.New(target.Type().Elem()))
		target = target.Elem()
	}
	return understand(v, strings.Join(texts, ","), target) // a list in the file equals a comma-separated flag
}

func separates(r rune) bool { return r == ',' || r == ' ' || r == '\t' || r == '\n' || r == '\r' }

// understand parses text into target.
func understand(v *kong.Value, text string, target reflect.Value) error {
	plain := shell.Unquoted(text)
	if target.Type() == reflect.TypeFor[time.Duration]() {
		d, err := shell.ParseDuration(plain)
		if err != nil && v.Name == "since" && aDay.MatchString(plain) {
			err = fmt.Errorf("%q is a point in time, which --from-time takes; --since takes how long ago", plain)
		}
		target.SetInt(int64(d))
		return err
	}
	switch target.Kind() {
	case reflect.Bool:
		yes, err := shell.ParseBool(plain)
		target.SetBool(yes)
		return err
	case reflect.Int, reflect.Int64, reflect.Uint64:
		parse := shell.ParseCount
		if v.Tag.Type == "size" {
			parse = shell.ParseSize
		}
		if v.Name == "expected-version" {
			parse = parseExpectedVersion
		}
		n, err := parse(plain)
		if err != nil {
			return err
		}
		return shell.SetNumber(n, target)
	case reflect.String:
		text, err := textFor(v, text)
		target.SetString(text)
		return err
	}
	return fmt.Errorf("no text is understood as %s", target.Type())
}

// parseExpectedVersion reads a version, or the word for one of the special values.
func parseExpectedVersion(text string) (*big.Int, error) {
	special := map[string]int64{"none": api.ExpectNoStream, "any": api.ExpectAny, "exists": api.ExpectExists}
	if n, ok := special[strings.ToLower(text)]; ok {
		return big.NewInt(n), nil
	}
	n, err := shell.ParseCount(text)
	if err != nil {
		return nil, fmt.Errorf("%q is not a version; write a whole number, none, exists or any", text)
	}
	return n, nil
}

// aDay matches the date at the start of a point in time.
var aDay = regexp.MustCompile(`^\d{4}-\d\d-\d\d`)

// named lists the arguments whose value is a name, in every command that has them.
var named = []string{"store", "stream", "name"}

func textFor(v *kong.Value, text string) (string, error) {
	kind := v.Tag.Type
	if v.Flag == nil && slices.Contains(named, v.Name) {
		kind = "name"
	}
	plain := shell.Unquoted(text)
	if v.Enum != "" {
		for _, possible := range v.EnumSlice() {
			if strings.EqualFold(possible, plain) {
				return possible, nil
			}
		}
		return plain, nil // kong reports the allowed values
	}
	if kind != "" && plain == "" {
		return "", nil
	}
	switch kind {
	case "name":
		return plain, nil
	case "path":
		return shell.ParsePath(text)
	case "existingfile":
		return shell.ExistingFile(text)
	case "address":
		if v.Tag.Has("emptyisvalue") &&
			slices.Contains([]string{"none", "off", "no", "false"}, strings.ToLower(plain)) {
			return "", nil
		}
		usual := v.Default
		if port := v.Tag.Get("port"); port != "" {
			usual = v.Tag.Get("host") + ":" + port
		}
		return shell.ParseAddress(plain, usual, "nats", "nats-route", "tcp", "http")
	case "servers":
		urls := strings.FieldsFunc(plain, separates)
		for i := range urls {
			var err error
			if urls[i], err = shell.ServerURL(shell.Unquoted(urls[i])); err != nil {
				return "", err
			}
		}
		return strings.Join(urls, ","), nil
	}
	if v.Flag != nil {
		return strings.TrimSuffix(text, "\r"), nil // from an environment file with Windows line endings
	}
	return text, nil
}

// ofVariable matches kong's error message for a value that came from a variable.
var ofVariable = regexp.MustCompile(`(?s)^--\S+: (.*) \(from envar (\w+)=.*\)$`)

// secretText finds a user's token, a signed token or a private key.
var secretText = regexp.MustCompile(`(?s)\b` + tokenPrefix +
	`[\w-]{20,}|\beyJ[\w-]+\.[\w-]+\.[\w-]+|-----BEGIN [A-Z ]*PRIVATE KEY-----.*-----`)

// blame rewords a parse error to name the variable that the user set, rather than its flag. It redacts any
// secret that was typed in the wrong place.
func blame(err error) string {
	text := err.Error()
	if m := ofVariable.FindStringSubmatch(text); m != nil {
		text = m[2] + ": " + m[1]
	}
	return secretText.ReplaceAllString(text, "(a secret)")
}

// origin describes where a flag's value comes from: a variable or the file. It returns "" if the flag was
// given on the command line or has its default.
func origin(ctx *kong.Context, flag *kong.Flag) string {
	for _, p := range ctx.Path {
		if p.Flag == flag && !p.Resolved {
			return ""
		}
	}
	for _, name := range flag.Envs {
		if _, set := os.LookupEnv(name); set {
			return "the variable " + name
		}
	}
	for _, p := range ctx.Path {
		if p.Flag == flag {
			return "the configuration file"
		}
	}
	return ""
}

// refuseUnprotected rejects an empty value, from any source, for a flag tagged protects. "$(cat admin.pub)"
// is empty if the file is missing, as is an unset variable, and without the flag the node would be
// unprotected. The same applies to --config, since its file may set such flags, and to a list
// tagged nonempty, whose separators would hide an empty item.
func refuseUnprotected(v *kong.Value, texts []string) error {
	isEmpty := func(text string) bool { return strings.TrimFunc(shell.Unquoted(text), separates) == "" }
	if v.Tag.Has("nonempty") && slices.ContainsFunc(texts, isEmpty) {
		return errors.New("is empty; is a variable of the shell not set?")
	}
	if !v.Tag.Has("protects") && v.Name != "config" || len(texts) > 0 && !slices.ContainsFunc(texts, isEmpty) {
		return nil
	}
	return errors.New("is empty, which does not switch it off: " +
		"is a file missing, or a variable not set? Leave it out altogether if you mean none")
}

// refuseEmpty rejects an argument or flag that is given but empty, such as "$STREAM" when STREAM is unset.
// Most commands would treat it as omitted, and would read, change or connect to the wrong thing. For nodes,
// whose flags come from compose files and unit files, empty does mean omitted, except where that would remove
// a protection (see refuseUnprotected).
func refuseEmpty(ctx *kong.Context) error {
	for _, p := range ctx.Path {
		if p.Command != nil && slices.Contains([]string{"server", "dev", "health"}, p.Command.Name) {
			return nil
		}
	}
	for _, p := range ctx.Path {
		value, name := p.Positional, ""
		switch {
		case value != nil:
			name = strings.ToUpper(value.Name)
		case p.Flag != nil && !p.Resolved:
			value, name = p.Flag.Value, "--"+p.Flag.Name
		default:
			continue
		}
		if value.Tag.Has("emptyisvalue") || value.Name == "description" || !hasEmpty(value.Target) {
			continue
		}
		if value.Required {
			return fmt.Errorf("%s is empty; is a variable of the shell not set?", name)
		}
		return fmt.Errorf("%s is empty; is a variable of the shell not set? Leave %s out if you mean none", name, name)
	}
	return nil
}

// hasEmpty reports whether v is an empty string, or a list that contains one.
func hasEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer:
		return !v.IsNil() && hasEmpty(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			if hasEmpty(v.Index(i)) {
				return true
			}
		}
		return false
	}
	return v.Kind() == reflect.String && v.Len() == 0
}
