package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A source is what a release is made from.
type source struct {
	dir     string
	version string // without a v
	commit  string
	tag     string    // empty if the commit has no tag for this version
	time    time.Time // the commit's time, in UTC
}

// versionFile is the file that declares the version as a constant, so that a program built by go install has
// it too.
const versionFile = "api/doc.go"

var versionConstant = regexp.MustCompile(`(?m)^const Version = "(.*)"`)

// versionForm matches the versions that Go, dpkg, rpm and registries all accept.
var versionForm = regexp.MustCompile(`^(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}(-[a-z]+\d*(\.(0|[1-9]\d*))*)?$`)

// workingTree returns the repository's current files as a source. The folder need not be a git clone.
func workingTree(ctx context.Context, repository string) (s *source, err error) {
	s = &source{dir: repository, time: time.Now().UTC().Truncate(time.Second)}
	s.commit, _ = git(ctx, repository, "describe", "--always", "--dirty", "--abbrev=40", "--exclude=*")
	s.version, err = s.ownVersion()
	return s, err
}

// checkedOut exports the commit that is checked out to dir, as the given version or as the commit's own version.
func checkedOut(ctx context.Context, repository, dir, given string) (*source, error) {
	changes, err := git(ctx, repository, "status", "--short", "--untracked-files=no")
	if err != nil {
		return nil, fmt.Errorf("a release is made in a git clone: %w", err)
	}
	if changes != "" {
		return nil, fmt.Errorf("a release is made from a commit; commit or undo these changes:\n%s", changes)
	}
	if experiments, err := goFor(ctx, host, repository, "env", "GOEXPERIMENT"); err != nil || experiments != "" {
		return nil, cmp.Or(err, errors.New("GOEXPERIMENT would change the programs; unset it"))
	}
	s, err := export(ctx, repository, "HEAD", dir)
	if err != nil {
		return nil, err
	}
	if err := s.chooseVersion(ctx, repository, given); err != nil {
		return nil, err
	}
	text, err := s.read(versionFile)
	if err != nil {
		return nil, err
	}
	text = versionConstant.ReplaceAllLiteral(text, fmt.Appendf(nil, "const Version = %q", s.version))
	return s, writeFiles(dir, []file{plain(versionFile, text)})
}

// export writes the files of a commit to dir, with the line ends that they were committed with.
func export(ctx context.Context, repository, revision, dir string) (*source, error) {
	s := &source{dir: dir}
	said, err := git(ctx, repository, "log", "-1", "--no-show-signature", "--format=%H %ct", revision, "--")
	if err != nil {
		return nil, err
	}
	var seconds int64
	if _, err := fmt.Sscan(said, &s.commit, &seconds); err != nil {
		return nil, fmt.Errorf("git log says %q: %w", said, err)
	}
	s.time = time.Unix(seconds, 0).UTC()
	archive, err := output(ctx, repository, os.Environ(), "git", "-c", "core.autocrlf=false", "-c", "core.eol=lf",
		"-c", "core.attributesFile="+os.DevNull, "archive", "--format=tar", s.commit)
	if err != nil {
		return nil, err
	}
	files, err := untar(archive)
	if err != nil {
		return nil, err
	}
	if err := writeFiles(dir, files); err != nil {
		return nil, err
	}
	s.version, err = s.ownVersion()
	return s, err
}

// chooseVersion sets version and tag. It ensures that a tagged version names one program only.
func (s *source) chooseVersion(ctx context.Context, repository, given string) error {
	list, err := git(ctx, repository, "tag", "--list", "--points-at", s.commit, "v[0-9]*")
	if err != nil {
		return err
	}
	own, tags := s.version, strings.Fields(list)
	given = strings.TrimSpace(given)
	if given == "" && len(tags) > 0 && !slices.Contains(tags, "v"+own) {
		given = tags[0]
	}
	s.version = strings.TrimPrefix(cmp.Or(given, own), "v")
	if !versionForm.MatchString(s.version) {
		return fmt.Errorf("%q is no version; write it as 1.2.3 or 1.2.3-rc.1", cmp.Or(given, own))
	}
	if s.tag, err = git(ctx, repository, "tag", "--list", "v"+s.version); err != nil || s.tag == "" {
		return err
	}
	if !slices.Contains(tags, s.tag) {
		return fmt.Errorf("%s is the tag of another commit; git checkout %[1]s, or give another VERSION", s.tag)
	}
	if s.version != own {
		return fmt.Errorf("the tag is %s, but %s says %s, and so would the program after go install; "+
			"set Version there to %s, commit, and move the tag", s.tag, versionFile, own, s.version)
	}
	return nil
}

func (s *source) ownVersion() (string, error) {
	text, err := s.read(versionFile)
	if err != nil {
		return "", err
	}
	m := versionConstant.FindSubmatch(text)
	if m == nil {
		return "", fmt.Errorf("%s has no constant Version", versionFile)
	}
	return string(m[1]), nil
}

func (s *source) read(name string) ([]byte, error) { return os.ReadFile(filepath.Join(s.dir, name)) }

// url returns the URL at which a file of this source can be read.
func (s *source) url(name string) string {
	return homepage + "/blob/" + cmp.Or(s.tag, strings.TrimSuffix(s.commit, "-dirty"), "main") + "/" + name
}
