package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// sbom lists each program with the modules that the linker has put into it, in CycloneDX.
func (s *source) sbom(programs []*program) ([]byte, error) {
	notice, err := s.read("NOTICE")
	if err != nil {
		return nil, err
	}
	licences := licencesIn(string(notice))
	components := map[string]cdx.Component{}
	var graph []cdx.Dependency
	contains := func(whole cdx.Component, parts []cdx.Component) {
		var refs []string
		for _, c := range parts {
			components[c.BOMRef], refs = c, append(refs, c.BOMRef)
		}
		graph = append(graph, cdx.Dependency{Ref: whole.BOMRef, Dependencies: &refs})
	}
	var built []cdx.Component
	for _, p := range programs {
		parts := []cdx.Component{library("stdlib", strings.TrimPrefix(p.info.GoVersion, "go"), "BSD-3-Clause")}
		for _, m := range p.info.Deps {
			if licences[m.Path] == "" {
				return nil, fmt.Errorf("NOTICE lacks %s; run make notice", m.Path)
			}
			parts = append(parts, library(m.Path, m.Version, licences[m.Path]))
		}
		c := cdx.Component{
			BOMRef: p.String(), Type: cdx.ComponentTypeApplication, Name: "quorate_" + p.String(), Version: s.version,
			Hashes: &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(p.content))}},
		}
		contains(c, parts)
		built = append(built, c)
	}
	product := library(module, "v"+s.version, licence)
	product.Type, product.Description = cdx.ComponentTypeApplication, description
	contains(product, built)

	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: s.time.Format(time.RFC3339), Component: &product}
	sorted := slices.SortedFunc(maps.Values(components), func(a, b cdx.Component) int {
		return strings.Compare(a.BOMRef, b.BOMRef)
	})
	bom.Components, bom.Dependencies = &sorted, &graph
	var out bytes.Buffer
	err = cdx.NewBOMEncoder(&out, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6)
	return out.Bytes(), err
}

func library(path, version, licence string) cdx.Component {
	purl := "pkg:golang/" + path + "@" + url.QueryEscape(version)
	return cdx.Component{
		BOMRef: purl, PackageURL: purl, Type: cdx.ComponentTypeLibrary, Name: path, Version: version,
		Licenses: &cdx.Licenses{{Expression: licence}},
	}
}

// licencesIn returns the licence of each module in NOTICE, where modules are indented below their licence.
func licencesIn(notice string) map[string]string {
	licences, heading := map[string]string{}, ""
	for line := range strings.Lines(notice) {
		if entry, indented := strings.CutPrefix(line, "  "); indented {
			path, _, _ := strings.Cut(entry, " ")
			licences[path] = heading
		} else {
			heading = strings.ReplaceAll(strings.TrimSpace(line), " and ", " AND ")
		}
	}
	return licences
}
