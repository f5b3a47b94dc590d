// Release makes the files of a release from the commit that is checked out. See docs/contributing/releasing.md.
//
// Their bytes depend on the commit, its tag, the version and the versions of Go and javac, and on nothing else:
// sources come from git, all timestamps are the commit's, and owners and modes are set explicitly.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"
)

func main() {
	repository := flag.String("repository", "..", "the root of the clone")
	version := flag.String("version", "", "the version to make; default: that of the sources")
	image := flag.String("image", "", "make no release, but print an image of the working tree with this `name`")
	clients := flag.String("clients", "", "make no release, but put the clients' packages into this `folder`")
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(*repository, *version, *image, *clients); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(repository, version, image, clients string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	work, err := os.MkdirTemp("", "quorate-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if image != "" {
		return printImage(ctx, repository, work, image)
	}
	if clients != "" {
		return writeClients(ctx, repository, work, clients)
	}
	return makeRelease(ctx, repository, work, version)
}

func writeClients(ctx context.Context, repository, work, dir string) error {
	s, err := workingTree(ctx, repository)
	if err != nil {
		return err
	}
	files, err := makeAll(s.clientPackages(ctx, work))
	if err != nil {
		return err
	}
	return writeFiles(dir, files)
}

// printImage writes an image of the working tree to standard output, for this machine's architecture.
func printImage(ctx context.Context, repository, work, name string) error {
	s, err := workingTree(ctx, repository)
	if err != nil {
		return err
	}
	p, err := s.compile(ctx, work, platform{"linux", runtime.GOARCH})
	if err != nil {
		return err
	}
	archive, err := s.imageArchive(name, p)
	if err != nil {
		return err
	}
	_, err = os.Stdout.Write(archive)
	return err
}
