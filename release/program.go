package main

import (
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// A platform is a GOOS and a GOARCH.
type platform struct{ os, arch string }

var host = platform{runtime.GOOS, runtime.GOARCH}

func (p platform) String() string { return p.os + "_" + p.arch }

// A program is quorate, compiled for a platform.
type program struct {
	platform
	path     string
	content  []byte
	info     *buildinfo.BuildInfo
	licences []file
}

func (s *source) compile(ctx context.Context, work string, on platform) (p *program, err error) {
	p = &program{platform: on, path: filepath.Join(work, on.String(), "quorate")}
	if on.os == "windows" {
		p.path += ".exe"
	}
	described := s.commit // in the form that internal/cli/version.go parses
	if s.tag != "" {
		described = s.tag + "-0-g" + s.commit
	}
	flags := "-ldflags=-s -w -X main.commit=" + described
	if _, err := goFor(ctx, on, s.dir, "build", flags, "-o", p.path, "./cmd/quorate"); err != nil {
		return nil, err
	}
	if p.content, err = os.ReadFile(p.path); err != nil {
		return nil, err
	}
	if p.info, err = buildinfo.ReadFile(p.path); err != nil {
		return nil, err
	}
	p.licences, err = s.licences(ctx, on)
	return p, err
}

// files returns the program and the files that must accompany each copy of it.
func (p *program) files() []file {
	return append([]file{{name: filepath.Base(p.path), mode: 0o755, content: p.content}}, p.licences...)
}

func (s *source) licences(ctx context.Context, on platform) (files []file, err error) {
	for _, name := range []string{"LICENSE", "NOTICE"} {
		text, err := s.read(name)
		if err != nil {
			return nil, err
		}
		files = append(files, plain("licences/"+name, text))
	}
	goroot, err := goFor(ctx, on, s.dir, "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	const format = "{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}}\t{{.Dir}}{{end}}{{end}}"
	list, err := goFor(ctx, on, s.dir, "list", "-deps", "-f", format, "./cmd/quorate")
	if err != nil {
		return nil, err
	}
	modules := append(strings.Split(list, "\n"), "Go\t"+goroot)
	slices.Sort(modules)
	var texts []byte
	for _, line := range slices.Compact(modules) {
		name, dir, _ := strings.Cut(line, "\t")
		if texts, err = appendLicences(texts, name, dir); err != nil {
			return nil, err
		}
	}
	return append(files, plain("licences/modules.txt", texts)), nil
}

var licenceFile = regexp.MustCompile(`^(LICENSE|COPYING|NOTICE|PATENTS)`)

// appendLicences appends the licences and notices in a module's folder.
func appendLicences(texts []byte, name, dir string) ([]byte, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	before := len(texts)
	for _, e := range entries {
		if e.IsDir() || !licenceFile.MatchString(e.Name()) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		texts = fmt.Appendf(texts, "===== %s: %s\n\n%s\n", name, e.Name(), text)
	}
	if len(texts) == before {
		return nil, fmt.Errorf("%s has no licence in %s", name, dir)
	}
	return texts, nil
}
