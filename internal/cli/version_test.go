package cli

import (
	"runtime/debug"
	"testing"
)

// TestBuild: the tag and the commit are known whether the program was built by make, by go install, or by go
// build in a checkout.
func TestBuild(t *testing.T) {
	defer func(was string) { commit = was }(commit)
	for _, row := range []struct {
		name, described, module string
		settings                []debug.BuildSetting
		tag, commit             string
		changed                 bool
	}{
		{"make at a tag", "v0.2.0-0-g623023c", "(devel)", nil, "v0.2.0", "623023c", false},
		{"make behind a tag", "v0.2.0-5-g623023c", "(devel)", nil, "", "623023c", false},
		{"make without tags, with changes", "623023c-dirty", "(devel)", nil, "", "623023c", true},
		{"make without git", "", "(devel)", nil, "", "", false},
		{"go install of a tag", "", "v0.2.0", nil, "v0.2.0", "", false},
		{"go install of a commit", "", "v0.2.1-0.20261218030000-623023c0a1b2", nil,
			"", "v0.2.1-0.20261218030000-623023c0a1b2", false},
		{"go build", "", "v0.2.0",
			[]debug.BuildSetting{{Key: "vcs.revision", Value: "623023c0"}, {Key: "vcs.modified", Value: "false"}},
			"v0.2.0", "623023c0", false},
	} {
		commit = row.described
		b := thisBuild(&debug.BuildInfo{Main: debug.Module{Version: row.module}, Settings: row.settings})
		if b.Tag != row.tag || b.Commit != row.commit || b.Changed != row.changed {
			t.Errorf("%s: %+v", row.name, b)
		}
	}
}
