package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"runtime/debug"
	"slices"
	"testing"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

func someProgram(arch string, modules ...string) *program {
	p := &program{
		platform: platform{"linux", arch},
		path:     "quorate",
		content:  []byte(arch),
		info:     &debug.BuildInfo{GoVersion: "go1.26.1"},
	}
	for _, m := range modules {
		p.info.Deps = append(p.info.Deps, &debug.Module{Path: m, Version: "v1.0.0"})
	}
	return p
}

func contents(t *testing.T, archive []byte) map[string][]byte {
	t.Helper()
	files, err := untar(archive)
	check(t, err)
	byName := map[string][]byte{}
	for _, f := range files {
		byName[f.name] = f.content
	}
	return byName
}

func decoded[T any](t *testing.T, raw []byte) (v T) {
	t.Helper()
	check(t, json.Unmarshal(raw, &v))
	return v
}

// TestImageForBothProcessors follows the image's digests to the program for each architecture, as a registry
// client does.
func TestImageForBothProcessors(t *testing.T) {
	s := &source{version: "1.2.0", commit: "abc", time: committed}
	archive, err := s.imageArchive("quorate:1.2.0", someProgram("amd64"), someProgram("arm64"))
	check(t, err)
	files := contents(t, archive)
	blob := func(d oci.Descriptor) []byte {
		content := files[blobName(d)]
		if digest.FromBytes(content) != d.Digest || int64(len(content)) != d.Size {
			t.Fatalf("no blob is %+v", d)
		}
		return content
	}
	index := decoded[oci.Index](t, blob(decoded[oci.Index](t, files["index.json"]).Manifests[0]))
	for i, arch := range []string{"amd64", "arm64"} {
		manifest := decoded[oci.Manifest](t, blob(index.Manifests[i]))
		config := decoded[oci.Image](t, blob(manifest.Config))
		r, err := gzip.NewReader(bytes.NewReader(blob(manifest.Layers[0])))
		check(t, err)
		layer, err := io.ReadAll(r)
		check(t, err)
		got := []string{
			index.Manifests[i].Platform.Architecture, config.Architecture, string(contents(t, layer)["quorate"]),
			config.Config.Labels[oci.AnnotationVersion], config.Config.User, config.RootFS.DiffIDs[0].String(),
		}
		if want := []string{
			arch, arch, arch, "1.2.0", "10001:10001", digest.FromBytes(layer).String(),
		}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestImageNames(t *testing.T) {
	for name, want := range map[string]string{
		"mine": "mine:latest", "localhost:5000/a/b:c": "localhost:5000/a/b:c", "My Image": "",
	} {
		archive, err := (&source{time: committed}).imageArchive(name, someProgram("amd64"))
		if (err != nil) != (want == "") {
			t.Errorf("%s: %v", name, err)
		} else if err == nil {
			says(t, string(contents(t, archive)["manifest.json"]), `"RepoTags":["`+want+`"]`)
		}
	}
}

func TestSBOM(t *testing.T) {
	const raft, yaml = "github.com/hashicorp/raft", "go.yaml.in/yaml/v4"
	s := &source{dir: "..", version: "1.2.0"}
	raw, err := s.sbom([]*program{someProgram("amd64", raft), someProgram("arm64", raft, yaml)})
	check(t, err)
	bom := decoded[cdx.BOM](t, raw)
	var got []string
	for _, c := range *bom.Components {
		if c.Licenses != nil {
			got = append(got, c.Name+" "+(*c.Licenses)[0].Expression)
		}
	}
	if want := []string{
		raft + " MPL-2.0", yaml + " Apache-2.0 AND MIT", "stdlib BSD-3-Clause",
	}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := *(*bom.Dependencies)[0].Dependencies; !slices.Equal(got,
		[]string{"pkg:golang/stdlib@1.26.1", "pkg:golang/" + raft + "@v1.0.0"}) {
		t.Errorf("the first program has %q", got)
	}
	if _, err := s.sbom([]*program{someProgram("amd64", "example.org/unknown")}); err == nil {
		t.Error("a module without a known licence passes")
	}
}

func TestDistReplacesOnlyTheEarlierRelease(t *testing.T) {
	dir := t.TempDir()
	check(t, writeDist(dir, []file{plain("old.deb", nil)}))
	sh(t, dir, "touch mine")
	check(t, writeDist(dir, []file{plain("new.deb", nil)}))
	const want = "SHA256SUMS\nmine\nnew.deb\ne3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  new.deb"
	if got := sh(t, dir, "LC_ALL=C ls; cat SHA256SUMS"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
