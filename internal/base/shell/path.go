package shell

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strings"
)

var leadingVariable = regexp.MustCompile(`^\$(?:(\w+)|\{(\w+)\})`)

// ParsePath expands a leading ~, ~user or $VARIABLE, which a shell does not do in a file, in quotes or after
// --data=. If the literal path exists and the expanded one does not, it returns the literal path, because
// earlier versions treated ~ as a name.
func ParsePath(text string) (string, error) {
	path, err := ExpandPath(Unquoted(text))
	if err != nil || path == text {
		return path, err
	}
	if _, err := os.Lstat(text); err == nil {
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			return text, nil
		}
	}
	return path, nil
}

func ExpandPath(text string) (string, error) {
	if m := leadingVariable.FindStringSubmatch(text); m != nil {
		value := os.Getenv(m[1] + m[2])
		if value == "" {
			return "", fmt.Errorf("%s: there is no variable %s; a name that begins with $ is written ./%s",
				text, m[1]+m[2], text)
		}
		return value + text[len(m[0]):], nil
	}
	if !strings.HasPrefix(text, "~") {
		return text, nil
	}
	name, rest := text[1:], ""
	if i := strings.IndexFunc(name, func(r rune) bool { return r < 0x80 && os.IsPathSeparator(uint8(r)) }); i >= 0 {
		name, rest = name[:i], name[i:]
	}
	home, err := os.UserHomeDir()
	if name != "" {
		var u *user.User
		if u, err = user.Lookup(name); err == nil {
			home = u.HomeDir
		}
	}
	if err != nil || home == "" {
		return "", fmt.Errorf("%s: that user's home directory is unknown; "+
			"write the whole path, or ./%s for a name that begins with ~", text, text)
	}
	return filepath.Join(home, rest), nil
}

// ExistingFile returns the path of a file that can be read.
func ExistingFile(text string) (string, error) {
	path, err := ParsePath(text)
	if err != nil {
		return "", err
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if info.IsDir() {
		return "", fmt.Errorf("%s is a directory; a file is needed", path)
	}
	return path, nil
}

// Unquoted returns the text without white space around it, and without the quotes that an environment file
// keeps but a shell would remove. It also removes a byte-order mark, which "$(cat FILE)" keeps.
func Unquoted(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if n := len(text); n >= 2 && (text[0] == '"' || text[0] == '\'') && text[n-1] == text[0] {
		return strings.TrimSpace(text[1 : n-1])
	}
	return text
}
