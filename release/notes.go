package main

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"strings"
)

var relativeLink = regexp.MustCompile(`\]\(([^):]+)\)`)

// notes returns the version's part of the changelog, with links that work anywhere. A version such as
// 1.2.3-rc.1 may share the section of 1.2.3.
func (s *source) notes() ([]byte, error) {
	changelog, err := s.read("CHANGELOG.md")
	if err != nil {
		return nil, err
	}
	final, _, _ := strings.Cut(s.version, "-")
	text := cmp.Or(section(string(changelog), s.version), section(string(changelog), final))
	if text == "" {
		return nil, fmt.Errorf("CHANGELOG.md says nothing of %s; write it below the heading \"## %s\"",
			s.version, final)
	}
	text = strings.ReplaceAll(text, "](#", "](CHANGELOG.md#")
	text = relativeLink.ReplaceAllString(text, "]("+s.url("$1")+")")
	return fmt.Appendf(nil, "## Quorate %s\n\n%s\n\n[How to install it](%s). Made from commit %s with %s.\n",
		s.version, text, s.url("docs/start/installing.md"), s.commit, runtime.Version()), nil
}

// section returns the text below the heading that begins with the version.
func section(changelog, version string) string {
	for part := range strings.SplitSeq(changelog, "\n## ") {
		heading, text, _ := strings.Cut(part, "\n")
		if words := strings.Fields(heading); len(words) > 0 && words[0] == version {
			return strings.TrimSpace(text)
		}
	}
	return ""
}
