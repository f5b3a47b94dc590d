package repotest

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var writeNotice = flag.Bool("write-notice", false, "write NOTICE anew instead of comparing it")

const noticeHead = `Quorate
Licensed under the Apache License, Version 2.0; see LICENSE.

The program contains the Go modules below, unchanged. The source of those under the Mozilla Public License 2.0 (MPL-2.0) stays
under that licence; whoever has the program can have it at the addresses beside them.
`

// licences identifies a licence by a phrase of its text. If a file matches several, the first counts.
var licences = []struct{ phrase, name string }{
	{"covered by two different licenses: MIT and Apache", "Apache-2.0 and MIT"},
	{"Mozilla Public License, version 2.0", "MPL-2.0"},
	{"Apache License", "Apache-2.0"},
	{"Redistribution and use in source and binary forms", "BSD-3-Clause"},
	{"Permission is hereby granted, free of charge", "MIT"},
}

// TestNotice: NOTICE names every module that is linked into the program on any system, with its licence and
// where its source is. make notice writes the file.
func TestNotice(t *testing.T) {
	inRoot(t)
	modules := map[string]string{} // each module's folder, by path and version
	for _, system := range []string{"linux", "darwin", "windows"} {
		list := exec.Command("go", "list", "-deps",
			"-f", "{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}}\t{{.Dir}}{{end}}{{end}}", "./cmd/quorate")
		list.Env = append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0")
		out, err := list.Output()
		if err != nil {
			t.Fatalf("go list for %s: %v", system, err)
		}
		for line := range strings.Lines(string(out)) {
			if module, dir, found := strings.Cut(strings.TrimSpace(line), "\t"); found {
				modules[module] = dir
			}
		}
	}
	by := map[string][]string{}
	for module, dir := range modules {
		name := licenceOf(t, dir)
		by[name] = append(by[name], module)
	}
	if len(by["MPL-2.0"]) == 0 {
		t.Error("no module is under MPL-2.0; hashicorp/raft is")
	}
	want := noticeHead
	for _, name := range []string{"MPL-2.0", "Apache-2.0", "Apache-2.0 and MIT", "BSD-3-Clause", "MIT"} {
		slices.Sort(by[name])
		want += "\n" + name + "\n"
		if name == "BSD-3-Clause" {
			want += "  Go's runtime and standard library\n"
		}
		for _, module := range by[name] {
			want += "  " + module
			if name == "MPL-2.0" {
				want += "  " + sourceOf(t, module)
			}
			want += "\n"
		}
	}
	if *writeNotice {
		if err := os.WriteFile("NOTICE", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	got, err := os.ReadFile("NOTICE")
	if err != nil || string(got) != want {
		t.Errorf("NOTICE does not name what is in the program (%v): run make notice, and look at what it changes", err)
	}
}

func licenceOf(t *testing.T, dir string) string {
	t.Helper()
	var text string
	for _, pattern := range []string{"LICENSE*", "COPYING*"} {
		files, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, file := range files {
			raw, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			text += string(raw)
		}
	}
	name, first := "", len(text)
	for _, l := range licences {
		if at := strings.Index(text, l.phrase); at >= 0 && at < first {
			name, first = l.name, at
		}
	}
	if name == "" {
		t.Fatalf("the licence in %s is none that is known here: may the program contain it? If so, add it to licences",
			dir)
	}
	notice, _ := os.ReadFile(filepath.Join(dir, "NOTICE")) // most modules have none
	if strings.Contains(string(notice), "original MIT license") {
		return name + " and MIT"
	}
	return name
}

// sourceOf returns where people find the source of a module's version.
func sourceOf(t *testing.T, module string) string {
	t.Helper()
	path, version, _ := strings.Cut(module, " ")
	parts := strings.Split(path, "/")
	if parts[0] != "github.com" || len(parts) < 3 || strings.Count(version, "-") > 0 {
		t.Fatalf("where is the source of %s? NOTICE must say it", module)
	}
	return fmt.Sprintf("https://github.com/%s/%s/tree/%s", parts[1], parts[2], version)
}
