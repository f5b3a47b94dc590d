package main

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"slices"
)

const (
	module      = "github.com/quorate/quorate"
	homepage    = "https://" + module
	description = "An event store that speaks NATS"
	licence     = "Apache-2.0"
)

var platforms = []platform{
	{"linux", "amd64"}, {"linux", "arm64"},
	{"darwin", "amd64"}, {"darwin", "arm64"},
	{"windows", "amd64"},
}

// An artifact is a file of a release, and the function that builds it.
type artifact struct {
	name string
	make func() ([]byte, error)
}

// makeRelease builds the release into the repository's dist folder. It changes that folder only after all
// files are built.
func makeRelease(ctx context.Context, repository, work, version string) error {
	s, err := checkedOut(ctx, repository, filepath.Join(work, "source"), version)
	if err != nil {
		return err
	}
	notes, err := s.notes() // done first so that it fails early, since compiling takes minutes
	if err != nil {
		return err
	}
	clients, err := makeAll(s.clientPackages(ctx, work))
	if err != nil {
		return err
	}
	var programs []*program
	for _, on := range platforms {
		fmt.Printf("compiling %s for %s/%s\n", s.version, on.os, on.arch)
		p, err := s.compile(ctx, work, on)
		if err != nil {
			return err
		}
		programs = append(programs, p)
	}
	packages, err := newPackager(ctx, s.dir, work, programs)
	if err != nil {
		return err
	}
	files, err := makeAll(s.artifacts(ctx, programs, packages))
	if err != nil {
		return err
	}
	files = slices.Concat(files, clients, []file{plain("release-notes.md", notes)})
	if err := writeDist(filepath.Join(repository, "dist"), files); err != nil {
		return err
	}
	fmt.Printf("dist/ has Quorate %s, made from commit %.12s\n", s.version, s.commit)
	return nil
}

func makeAll(artifacts []artifact) (files []file, _ error) {
	for _, a := range artifacts {
		fmt.Println("making", a.name)
		content, err := a.make()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", a.name, err)
		}
		files = append(files, plain(a.name, content))
	}
	return files, nil
}

func (s *source) fileName(end string) string { return "quorate_" + s.version + "_" + end }

func (s *source) artifacts(ctx context.Context, programs []*program, packages *packager) (all []artifact) {
	add := func(end string, how func() ([]byte, error)) { all = append(all, artifact{s.fileName(end), how}) }
	image := "quorate:" + s.version
	for _, p := range programs {
		if p.os == "windows" {
			add(p.String()+".zip", func() ([]byte, error) { return zipOf(p.files(), s.time) })
		} else {
			add(p.String()+".tar.gz", func() ([]byte, error) { return gzipTarOf(p.files(), s.time) })
		}
	}
	linux := slices.DeleteFunc(slices.Clone(programs), func(p *program) bool { return p.os != "linux" })
	for _, p := range linux {
		add(p.String()+".deb", func() ([]byte, error) { return packages.pack(ctx, "deb", s, p) })
		add(p.String()+".rpm", func() ([]byte, error) { return packages.pack(ctx, "rpm", s, p) })
		add("image_"+p.arch+".tar", func() ([]byte, error) { return s.imageArchive(image, p) })
	}
	add("image.tar", func() ([]byte, error) { return s.imageArchive(image, linux...) })
	add("sbom.cdx.json", func() ([]byte, error) { return s.sbom(programs) })
	all = append(all, artifact{"rollout.sh", func() ([]byte, error) { return s.read("deploy/rollout.sh") }})
	for _, name := range []string{"kubernetes.yaml", "kubernetes-backup.yaml"} {
		all = append(all, artifact{name, func() ([]byte, error) {
			manifest, err := s.read("deploy/" + name)
			return bytes.ReplaceAll(manifest, []byte("quorate:dev"), []byte(image)), err
		}})
	}
	return all
}
