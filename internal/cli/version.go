package cli

import (
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"text/tabwriter"

	"github.com/alecthomas/kong"
	"github.com/quorate/quorate/api"
)

// commit is the output of git describe --long, which make build passes to Main. Go's own build
// information lacks it under -buildvcs=false.
var commit string

var described = regexp.MustCompile(`^(?:(.+)-(\d+)-g)?([0-9a-f]{7,})(-dirty)?$`)

// built describes the build of this program.
type built struct {
	Version string `json:"version"`
	Tag     string `json:"tag,omitempty"`
	Commit  string `json:"commit,omitempty"`
	Time    string `json:"time,omitempty"` // the time of the commit
	Changed bool   `json:"changed,omitempty"`
	Go      string `json:"go"`
	System  string `json:"system"`
}

// released matches a release tag, but not the pseudo-version that Go assigns to an untagged commit.
var released = regexp.MustCompile(`^v\d+\.\d+\.\d+(-(alpha|beta|rc)[.\d]*)?$`)

func thisBuild(info *debug.BuildInfo) built {
	b := built{Version: api.Version, Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH}
	if m := described.FindStringSubmatch(commit); m != nil {
		b.Commit, b.Changed = m[3], m[4] != ""
		if m[2] == "0" && !b.Changed {
			b.Tag = m[1]
		}
	}
	if info == nil {
		return b
	}
	if released.MatchString(info.Main.Version) {
		b.Tag = info.Main.Version
	} else if b.Commit == "" && info.Main.Version != "(devel)" { // go install …@main: the version ends with the commit
		b.Commit = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.time":
			b.Time = s.Value
		case "vcs.modified":
			b.Changed = s.Value == "true"
		}
	}
	return b
}

// revision returns the commit that this program was built from, with "-dirty" if there were uncommitted changes.
func revision() string {
	info, _ := debug.ReadBuildInfo()
	b := thisBuild(info)
	if b.Changed {
		return b.Commit + "-dirty"
	}
	return b.Commit
}

type versionCmd struct {
	JSON bool `name:"json" help:"Print JSON."`
}

func (c *versionCmd) Run(e *env) error {
	info, _ := debug.ReadBuildInfo()
	b := thisBuild(info)
	return (&clientFlags{JSON: c.JSON}).print(e, b, func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "quorate %s\n", b.Version)
		if b.Tag != "" {
			fmt.Fprintf(w, "tag\t%s\n", b.Tag)
		}
		changed := ""
		if b.Changed {
			changed = " with changes"
		}
		if b.Commit != "" {
			fmt.Fprintf(w, "commit\t%s%s\n", b.Commit, changed)
		}
		fmt.Fprintf(w, "built with\t%s for %s\n", b.Go, b.System)
	})
}

// documentURL returns the URL of a document of the repository, at this version's tag if there is one.
func documentURL(name string) string {
	at := "main"
	if info, ok := debug.ReadBuildInfo(); ok {
		if tag := thisBuild(info).Tag; tag != "" {
			at = tag
		}
	}
	return "https://github.com/quorate/quorate/blob/" + at + "/" + name
}

// versionFlag prints the version of the program, unless the user probably meant --expected-version. In that
// case, exit code 0 would suggest that a write succeeded although it was never sent.
type versionFlag kong.VersionFlag

func (v versionFlag) BeforeReset(ctx *kong.Context, vars kong.Vars) error {
	writes := slices.ContainsFunc(ctx.Flags(), func(f *kong.Flag) bool { return f.Name == "expected-version" })
	if writes && slices.ContainsFunc(ctx.Path, func(p *kong.Path) bool { return p.Positional != nil }) {
		return usagef("--version prints the version of quorate; did you mean --expected-version?")
	}
	return kong.VersionFlag(v).BeforeReset(ctx.Kong, vars)
}
