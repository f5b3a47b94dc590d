package sqlview

import (
	"errors"
	"slices"
	"strings"
)

const blanks = " \t\n\f\v"

// nextToken returns the first token of the SQL: blanks, a comment, a word, something in quotes, or one other
// character. That is enough to find where statements end.
func nextToken(sql string) (string, error) {
	switch c := sql[0]; {
	case strings.IndexByte(blanks, c) >= 0:
		return sql[:len(sql)-len(strings.TrimLeft(sql, blanks))], nil
	case strings.HasPrefix(sql, "--"):
		line, _, _ := strings.Cut(sql, "\n")
		return line, nil
	case strings.HasPrefix(sql, "/*"):
		return blockComment(sql)
	case c == '\'' || c == '"':
		return quoted(sql, 0)
	case (c == 'e' || c == 'E') && strings.HasPrefix(sql[1:], "'"):
		return quoted(sql, 1)
	case c == '$':
		return dollarQuoted(sql)
	case inWord(c):
		end := 1
		for end < len(sql) && (inWord(sql[end]) || sql[end] == '$') {
			end++
		}
		return sql[:end], nil
	}
	return sql[:1], nil
}

func inWord(c byte) bool {
	return c == '_' || c >= 0x80 || '0' <= c && c <= '9' || 'a' <= c|0x20 && c|0x20 <= 'z'
}

func blockComment(sql string) (string, error) {
	for i, depth := 0, 0; i+1 < len(sql); i++ {
		switch sql[i : i+2] {
		case "/*":
			depth, i = depth+1, i+1
		case "*/":
			depth, i = depth-1, i+1
			if depth == 0 {
				return sql[:i+1], nil
			}
		}
	}
	return "", errors.New("the comment that begins with /* has no end")
}

// quoted returns the quoted token whose opening quote is at the index open. After an E, backslashes are escapes.
func quoted(sql string, open int) (string, error) {
	quote := sql[open]
	for i := open + 1; i < len(sql); i++ {
		switch {
		case sql[i] == '\\' && open > 0, sql[i] == quote && i+1 < len(sql) && sql[i+1] == quote:
			i++
		case sql[i] == quote:
			return sql[:i+1], nil
		}
	}
	return "", errors.New("the text that begins with " + string(quote) + " has no end")
}

func dollarQuoted(sql string) (string, error) {
	n := 1
	for n < len(sql) && inWord(sql[n]) {
		n++
	}
	if n == len(sql) || sql[n] != '$' { // a parameter
		return sql[:n], nil
	}
	tag := sql[:n+1]
	body, _, closed := strings.Cut(sql[len(tag):], tag)
	if !closed {
		return "", errors.New("the text that begins with " + tag + " has no end")
	}
	return sql[:len(body)+2*len(tag)], nil
}

// unquoted returns the words without the quotes of names, and with the words of the bodies of functions and DO
// blocks.
func unquoted(words []string) (all []string) {
	for i, word := range words {
		tag, _, quoted := strings.Cut(word[1:], "$")
		var body string
		switch {
		case word[0] == '$' && quoted:
			body = word[len(tag)+2 : len(word)-len(tag)-2]
		case word[0] == '\'' && i > 0 && (words[i-1] == "as" || words[0] == "do"):
			body = strings.ReplaceAll(word[1:len(word)-1], "''", "'")
		default:
			all = append(all, strings.Trim(word, `"`))
		}
		for token, err := "", error(nil); body != "" && err == nil; body = body[len(token):] {
			token, err = nextToken(body)
			if strings.Trim(token, blanks) != "" && !strings.HasPrefix(token, "--") && !strings.HasPrefix(token, "/*") {
				all = append(all, strings.Trim(strings.ToLower(token), `"`))
			}
		}
	}
	return all
}

// cut cuts words around the first of the separators that is outside parentheses. The result ends where the
// statement does, or the parentheses in which the words begin.
func cut(words []string, separators ...string) (before, after []string) {
	depth := 0
	for i, word := range words {
		switch word {
		case "(", "[", "case":
			depth++
		case ")", "]", "end":
			depth--
		}
		if depth < 0 || word == ";" {
			return words[:i], nil
		} else if depth == 0 && slices.Contains(separators, word) {
			after, _ = cut(words[i+1:])
			return words[:i], after
		}
	}
	return words, nil
}

// split is like cut, for every occurrence of the separator. It returns at least one part.
func split(words []string, separator string) [][]string {
	before, after := cut(words, separator)
	if len(after) == 0 {
		return [][]string{before}
	}
	return append([][]string{before}, split(after, separator)...)
}
