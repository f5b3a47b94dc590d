package main

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// A layout gathers the files of an OCI image archive:
//
//	index.json ─► [an index of processors ─►] manifest ─► config, layer     (in blobs/)
//	manifest.json ──────────────────────────────────────► config, layer
//
// Docker's classic image store reads manifest.json only, and accepts only one processor architecture per name.
type layout struct {
	files []file
	err   error // the errors of all steps so far
}

var schema = specs.Versioned{SchemaVersion: 2}

// dockerManifest is an entry of manifest.json.
type dockerManifest struct {
	Config           string
	RepoTags, Layers []string
}

// imageArchive returns one multi-architecture image that contains all the programs.
func (s *source) imageArchive(name string, programs ...*program) ([]byte, error) {
	parsed, _ := reference.ParseDockerRef(name)
	full, ok := parsed.(reference.NamedTagged)
	if !ok {
		return nil, fmt.Errorf("%q is no name for an image; write it as quorate:dev", name)
	}
	name = reference.FamiliarString(full)
	l := layout{files: []file{{name: "blobs/", mode: 0o755}, {name: "blobs/sha256/", mode: 0o755}}}
	var manifests []oci.Descriptor
	for _, p := range programs {
		on := oci.Platform{OS: p.os, Architecture: p.arch}
		m := l.addImage(s, on, imageFiles(p))
		d := l.addBlob(m.MediaType, l.json(m))
		d.Platform = &on
		manifests = append(manifests, d)
		if len(programs) == 1 {
			l.addFile("manifest.json",
				[]dockerManifest{{blobName(m.Config), []string{name}, []string{blobName(m.Layers[0])}}})
		}
	}
	top := manifests[0]
	if len(manifests) > 1 {
		top = l.addBlob(oci.MediaTypeImageIndex, l.json(indexOf(manifests...)))
	}
	top.Annotations = map[string]string{oci.AnnotationRefName: full.Tag(), "io.containerd.image.name": full.String()}
	l.addFile(oci.ImageIndexFile, indexOf(top))
	l.addFile(oci.ImageLayoutFile, oci.ImageLayout{Version: oci.ImageLayoutVersion})
	if l.err != nil {
		return nil, l.err
	}
	return tarOf(l.files, s.time)
}

// addImage adds a layer with the files and its config, and returns the manifest of the two.
func (l *layout) addImage(s *source, on oci.Platform, files []file) oci.Manifest {
	layer := l.checked(tarOf(files, s.time))
	config := struct {
		oci.Image
		Config imageSettings `json:"config"`
	}{oci.Image{
		Created: &s.time, Platform: on, History: []oci.History{{Created: &s.time}},
		RootFS: oci.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(layer)}},
	}, s.imageSettings()}
	return oci.Manifest{
		Versioned: schema, MediaType: oci.MediaTypeImageManifest, Annotations: s.labels(),
		Config: l.addBlob(oci.MediaTypeImageConfig, l.json(config)),
		Layers: []oci.Descriptor{l.addBlob(oci.MediaTypeImageLayerGzip, l.checked(gzipOf(layer)))},
	}
}

func (l *layout) addBlob(mediaType string, content []byte) oci.Descriptor {
	d := oci.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	l.files = append(l.files, plain(blobName(d), content))
	return d
}

func (l *layout) addFile(name string, value any) {
	l.files = append(l.files, plain(name, l.json(value)))
}

func (l *layout) json(value any) []byte { return l.checked(json.Marshal(value)) }

func (l *layout) checked(content []byte, err error) []byte {
	l.err = errors.Join(l.err, err)
	return content
}

func blobName(d oci.Descriptor) string { return "blobs/sha256/" + d.Digest.Encoded() }

func indexOf(manifests ...oci.Descriptor) oci.Index {
	return oci.Index{Versioned: schema, MediaType: oci.MediaTypeImageIndex, Manifests: manifests}
}
