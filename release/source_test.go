package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var committed = time.Date(2026, 1, 2, 3, 4, 6, 0, time.UTC)

// sh runs a script in a folder, with none of the user's settings for git.
func sh(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	cmd := exec.Command("bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull, "GIT_AUTHOR_NAME=test", "GIT_COMMITTER_NAME=test",
		"EMAIL=test@example.org", "GIT_COMMITTER_DATE="+committed.Format(time.RFC3339))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", script, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func says(t *testing.T, got string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in\n%s", want, got)
		}
	}
}

func TestCheckedOut(t *testing.T) {
	for _, row := range []struct{ name, before, given, version, tag, refusal string }{
		{name: "as it is", version: "1.2.0"},
		{name: "a tag", before: "git tag v1.2.0", version: "1.2.0", tag: "v1.2.0"},
		{
			name:    "several tags",
			before:  "git tag v1.1.0; git tag -am x v1.2.0; git tag very",
			version: "1.2.0",
			tag:     "v1.2.0",
		},
		{name: "given", given: " v1.3.0-rc.1 ", version: "1.3.0-rc.1"},
		{name: "given beside a tag", before: "git tag v1.2.0", given: "1.2.1", version: "1.2.1"},
		{name: "line ends of Windows", before: "git config core.autocrlf true", version: "1.2.0"},
		{name: "a stray file", before: "touch stray", version: "1.2.0"},
		{name: "a tag that the sources deny", before: "git tag v1.3.0", refusal: "api/doc.go says 1.2.0"},
		{
			name:    "behind the tag",
			before:  "git tag v1.2.0; git commit --allow-empty -m more",
			refusal: "git checkout v1.2.0",
		},
		{name: "changes", before: "echo >> api/doc.go", refusal: "commit or undo"},
		{name: "two numbers", given: "1.2", refusal: "no version"},
		{name: "a path", given: "1.2.0-../x", refusal: "no version"},
		{name: "no tag for an image", given: "1.2.0+mine", refusal: "no version"},
	} {
		t.Run(row.name, func(t *testing.T) {
			repository := t.TempDir()
			sh(t, repository,
				`git init; mkdir api; echo 'const Version = "1.2.0"' > api/doc.go; git add .; git commit -m first; `+
					row.before)
			s, err := checkedOut(t.Context(), repository, t.TempDir(), row.given)
			if row.refusal != "" {
				if err == nil {
					t.Fatalf("got %+v", s)
				}
				says(t, err.Error(), row.refusal)
				return
			}
			check(t, err)
			if want := (source{
				s.dir, row.version, sh(t, repository, "git rev-parse HEAD"), row.tag, committed,
			}); *s != want {
				t.Errorf("got %+v, want %+v", *s, want)
			}
			if text, _ := s.read(versionFile); string(text) != `const Version = "`+row.version+"\"\n" {
				t.Errorf("the sources say %q", text)
			}
			if _, err := os.Stat(filepath.Join(s.dir, "stray")); err == nil {
				t.Error("a file that was not committed is in the sources")
			}
		})
	}
}

func TestNotes(t *testing.T) {
	s := &source{dir: t.TempDir(), commit: "abc"}
	check(t, writeFiles(s.dir, []file{plain("CHANGELOG.md", []byte("# Changelog\n\n## 1.3.0\n\n## 1.2.10\n\nten\n\n"+
		"## 1.2.1 (spring)\n\n### New\n\n[a](docs/a.md#b) [b](#old) [c](https://example.org)\n\n## 1.2.0\n\nzero\n"))}))
	one := "### New\n\n[a](" + homepage + "/blob/abc/docs/a.md#b) [b](" + homepage +
		"/blob/abc/CHANGELOG.md#old) [c](https://example.org)"
	for version, want := range map[string]string{
		"1.2.1": one, "1.2.1-rc.1": one, "1.2.0": "zero", "1.3.0": "", "2.0.0": "",
	} {
		s.version = version
		notes, err := s.notes()
		if (err != nil) != (want == "") {
			t.Errorf("%s: %q, %v", version, notes, err)
		} else if err == nil {
			says(t, string(notes), version+"\n\n"+want+"\n\n[How to install")
		}
	}
}

// TestThisVersionHasNotes catches missing release notes long before the day of a release.
func TestThisVersionHasNotes(t *testing.T) {
	s, err := workingTree(t.Context(), "..")
	check(t, err)
	_, err = s.notes()
	check(t, err)
}
