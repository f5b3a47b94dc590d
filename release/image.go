package main

import (
	"fmt"
	"time"

	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// imageUser is the id of the user that runs the node in a container.
const imageUser = 10001

// imageFiles returns all the files of the image.
func imageFiles(p *program) []file {
	return append([]file{
		{name: "data/", mode: 0o755, owner: imageUser}, // a fresh volume gets this owner
		{name: "tmp/", mode: 0o1777},                   // restore saves its standard input to a file there
		{name: "licences/", mode: 0o755},
	}, p.files()...)
}

// imageSettings say how a container is run. The health check is Docker's addition to the standard.
type imageSettings struct {
	oci.ImageConfig
	Healthcheck healthcheck
}

type healthcheck struct {
	Test                           []string
	Interval, Timeout, StartPeriod time.Duration
	Retries                        int
}

func (s *source) imageSettings() imageSettings {
	return imageSettings{
		oci.ImageConfig{
			User:       fmt.Sprintf("%d:%[1]d", imageUser),
			Env:        []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
			Entrypoint: []string{"/quorate"},
			Cmd: []string{
				"server", "--data", "/data", "--listen", "0.0.0.0:4222", "--cluster-listen", "0.0.0.0:6222",
				"--raft-listen", "0.0.0.0:7222", "--http", "0.0.0.0:8222",
			},
			ExposedPorts: map[string]struct{}{"4222/tcp": {}, "6222/tcp": {}, "7222/tcp": {}, "8222/tcp": {}},
			Volumes:      map[string]struct{}{"/data": {}},
			Labels:       s.labels(),
		},
		healthcheck{
			Test:     []string{"CMD", "/quorate", "health"},
			Interval: 5 * time.Second, Timeout: 6 * time.Second, StartPeriod: 10 * time.Second, Retries: 3,
		},
	}
}

func (s *source) labels() map[string]string {
	return map[string]string{
		oci.AnnotationTitle:         "Quorate",
		oci.AnnotationDescription:   description,
		oci.AnnotationVersion:       s.version,
		oci.AnnotationRevision:      s.commit,
		oci.AnnotationCreated:       s.time.Format(time.RFC3339),
		oci.AnnotationSource:        homepage,
		oci.AnnotationDocumentation: s.url("README.md"),
		oci.AnnotationLicenses:      licence,
	}
}
