package main

import (
	"archive/zip"
	"debug/buildinfo"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A trial is a release that was built in a clone of the last commit.
type trial struct {
	clone, dist     string
	version, commit string
	root            string // the image of a clean machine
}

// TestRelease does what docs/contributing/releasing.md says, and uses each file that it produces.
func TestRelease(t *testing.T) {
	if os.Getenv("QUORATE_RELEASE_TEST") == "" {
		t.Skip("NOT RUN: it takes minutes; make release-test runs it")
	}
	own, err := workingTree(t.Context(), "..")
	check(t, err)
	final, _, _ := strings.Cut(own.version, "-")
	r := &trial{clone: t.TempDir(), version: final + "-rc.999", root: fmt.Sprint("quorate-clean-root:", os.Getpid())}
	r.dist = filepath.Join(r.clone, "dist")
	sh(t, "..", `git clone --quiet --no-tags . "$1"`, r.clone)
	sh(t, r.clone, `sed -i "s/^const Version = .*/const Version = \"$1\"/" api/doc.go
		git commit -am "Release $1"; git tag -am "Quorate $1" "v$1"; TZ=WEST+12 make release`, r.version)
	r.commit = sh(t, r.clone, "git rev-parse HEAD")
	t.Run("again", r.again)
	t.Run("archives", r.archives)
	t.Run("go install", r.goInstall)
	t.Run("image", r.image)
	t.Run("installed", func(t *testing.T) {
		sh(t, ".", `testdata/cleanroot.sh "$1" systemd sudo rpm skopeo`, r.root)
		t.Cleanup(func() { sh(t, ".", `docker rmi "$1"`, r.root) })
		r.packEarlier(t)
		t.Run("readme", r.readme)
		t.Run("registry", r.registry)
		for format, manager := range managers {
			t.Run(format, func(t *testing.T) { r.lifeOfAPackage(t, manager) })
		}
	})
}

// isThis checks that the output of quorate version names this release.
func (r *trial) isThis(t *testing.T, printed string) {
	t.Helper()
	says(t, strings.Join(strings.Fields(printed), " "), fmt.Sprintf("quorate %s tag v%[1]s commit %s built with",
		r.version, r.commit))
}

// again builds the release again in another folder, with another user id, host name, umask and settings, and
// in a time zone where it is another day.
func (r *trial) again(t *testing.T) {
	other := filepath.Join(t.TempDir(), "another folder")
	sh(t, ".", `umask 077; git clone --config core.autocrlf=input --config tar.umask=0077 "$1" "$2"; cd "$2"
		echo 'not Go' > cmd/quorate/stray.go
		export USER=other TZ=EAST-14 GOFLAGS=-tags=other GOARM64=v8.1 SOURCE_DATE_EPOCH=1
		unshare --map-root-user --uts sh -ec 'hostname other; unshare --map-user=4242 --map-group=4242 make release'`,
		r.clone, other)
	sh(t, ".", `diff -r "$1" "$2/dist"`, r.dist, other)
}

func (r *trial) archives(t *testing.T) {
	sh(t, r.dist, `sha256sum --check SHA256SUMS; test $(wc -l < SHA256SUMS) = $(ls | grep -cv SHA256SUMS)
		ls $(grep -ho 'quorate_VERSION_[a-z0-9_.]*' ../docs/*/*.md | sed "s/VERSION/$1/")
		grep "image: quorate:$1$" kubernetes.yaml`, r.version)
	sbom := sh(t, r.dist, "cat *sbom*")
	for _, on := range platforms {
		dir, name := t.TempDir(), filepath.Join(r.dist, "quorate_"+r.version+"_"+on.String())
		program := filepath.Join(dir, "quorate")
		if on.os == "windows" {
			archive, err := zip.OpenReader(name + ".zip")
			check(t, err)
			check(t, os.CopyFS(dir, archive))
			check(t, archive.Close())
			program += ".exe"
		} else {
			says(t, sh(t, dir, `tar --utc -xvvzf "$1.tar.gz"`, name), committed.Format("2006-01-02 15:04")+" quorate")
		}
		info, err := buildinfo.ReadFile(program)
		check(t, err)
		says(t, info.String(), "GOOS="+on.os, "GOARCH="+on.arch, "CGO_ENABLED=0")
		sh(t, dir, `grep -qF "v$2-0-g$3" "$1"; grep -q 'Mozilla Public License' licences/modules.txt`,
			program, r.version, r.commit)
		says(t, sbom, sh(t, dir, `sha256sum "$1" | cut -c-64`, program))
		if on == host {
			r.isThis(t, sh(t, dir, "./quorate version"))
		}
	}
}

// goInstall installs from the clone as from GitHub. The modules that Go downloads for that serve as a file
// proxy for a second installation. Neither uses the network, nor writes to the user's module cache.
func (r *trial) goInstall(t *testing.T) {
	dir := t.TempDir()
	modules := sh(t, r.clone, "go mod download 2>/dev/null; go env GOMODCACHE")
	const settings = `export GOBIN=$PWD/bin GOSUMDB=off GOFLAGS='-trimpath -modcacherw' GIT_ALLOW_PROTOCOL=file; `
	for _, install := range []string{
		`export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$3.insteadOf" GIT_CONFIG_VALUE_0=https://$1
		GOMODCACHE=$PWD/git GONOPROXY=$1 GOPROXY=file://$4/cache/download go install "$1/cmd/quorate@v$2"`,
		`GOMODCACHE=$PWD/proxy GONOPROXY=none GOPROXY=file://$PWD/git/cache/download go install "$1/cmd/quorate@latest"`,
	} {
		sh(t, dir, settings+install, module, r.version, r.clone, modules)
		says(t, sh(t, dir, "bin/quorate version | xargs; rm bin/quorate"),
			fmt.Sprintf("quorate %s tag v%[1]s built with", r.version))
	}
}

func (r *trial) image(t *testing.T) {
	name := "quorate:" + r.version
	sh(t, r.dist, `docker load --input quorate_*_image_$1.tar`, host.arch)
	t.Cleanup(func() { sh(t, ".", `docker rmi "$1"`, name) })
	says(t, sh(t, ".", `docker inspect --format '{{.Config.Labels}}' "$1"`, name),
		"version:"+r.version, "revision:"+r.commit)
	id := startContainer(t, name)
	r.isThis(t, sh(t, ".", `docker exec "$1" /quorate version`, id))
	sh(t, ".", `q="docker exec $1 /quorate"; timeout 120 sh -c "until $q health; do sleep 0.2; done"
		$q store create orders; $q append orders order-1 Placed '{}'`, id)
}

// registry has skopeo copy the multi-architecture image, which checks all its digests.
func (r *trial) registry(t *testing.T) {
	m := r.boot(t)
	m.sh("skopeo copy --all oci-archive:$(ls *_image.tar) oci:copy:it")
	for _, arch := range []string{"amd64", "arm64"} {
		says(t, m.sh("skopeo --override-arch "+arch+" inspect oci:copy:it"), `"Architecture": "`+arch, r.commit)
	}
}
