package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// A packager makes packages for Linux with nfpm, one at a time.
type packager struct {
	dir string // holds nfpm, and the files that its settings name
}

// newPackager takes nfpm and the packages' files from the sources in a folder. The program that runs on this
// machine prints the shell completion scripts.
func newPackager(ctx context.Context, sources, work string, programs []*program) (*packager, error) {
	native := slices.IndexFunc(programs, func(p *program) bool { return p.platform == host })
	if native < 0 {
		return nil, fmt.Errorf("a release cannot be made on %s; use one of %v", host, platforms)
	}
	var files []file
	for _, shell := range []string{"bash", "fish", "zsh"} {
		script, err := output(ctx, work, []string{}, programs[native].path, "completion", shell)
		if err != nil {
			return nil, err
		}
		files = append(files, plain("completions/quorate."+shell, script))
	}
	linux := filepath.Join(sources, "release/linux")
	entries, err := os.ReadDir(linux)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(linux, e.Name()))
		if err != nil {
			return nil, err
		}
		files = append(files, plain(e.Name(), content))
	}
	k := &packager{dir: filepath.Join(work, "packages")}
	if err := writeFiles(k.dir, files); err != nil {
		return nil, err
	}
	_, err = goFor(ctx, host, filepath.Join(sources, "release/nfpm"),
		"build", "-ldflags=-s", "-o", k.dir, "github.com/goreleaser/nfpm/v2/cmd/nfpm")
	return k, err
}

// pack returns a package of the program, in deb or rpm format.
func (k *packager) pack(ctx context.Context, format string, s *source, p *program) ([]byte, error) {
	if err := writeFiles(k.dir, p.files()); err != nil {
		return nil, err
	}
	env := []string{"VERSION=" + s.version, "ARCH=" + p.arch, "TZ=UTC", fmt.Sprint("SOURCE_DATE_EPOCH=", s.time.Unix())}
	target := filepath.Join(k.dir, "package."+format)
	if _, err := output(ctx, k.dir, env, filepath.Join(k.dir, "nfpm"), "package", "--target", target); err != nil {
		return nil, err
	}
	return os.ReadFile(target)
}
