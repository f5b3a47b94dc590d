package main

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

const clientDescription = "A client of Quorate, an event store with a store for each tenant"

// clientPackages returns the packages of the clients in clients/. Each has the name that its tools expect.
func (s *source) clientPackages(ctx context.Context, work string) []artifact {
	jar := "quorate-client-" + s.version
	return []artifact{
		{"quorate-" + s.version + ".tgz", s.npmPackage},
		{"quorate_client-" + pythonVersion(s.version) + "-py3-none-any.whl", s.wheel},
		{jar + ".jar", func() ([]byte, error) { return s.jar(ctx, filepath.Join(work, "java")) }},
		{jar + "-sources.jar", func() ([]byte, error) {
			files, err := s.javaSources()
			if err != nil {
				return nil, err
			}
			return zipOf(files, s.time)
		}},
		{jar + ".pom", func() ([]byte, error) { return s.pom(), nil }},
	}
}

// clientFiles reads the files of a client by their names, with the licence. The links of its README lead to the
// repository, since a package has no other pages.
func (s *source) clientFiles(language string, names ...string) (map[string][]byte, error) {
	dir, files := "clients/"+language, map[string][]byte{}
	for _, name := range append(names, "README.md", "../../LICENSE") {
		content, err := s.read(path.Join(dir, name))
		if err != nil {
			return nil, err
		}
		files[path.Base(name)] = content
	}
	files["README.md"] = relativeLink.ReplaceAllFunc(files["README.md"], func(link []byte) []byte {
		return []byte("](" + s.url(path.Join(dir, string(link[2:len(link)-1]))) + ")")
	})
	return files, nil
}

// npmTarget says which files serve a name that a program imports or requires. Tools try its fields in their order.
type npmTarget struct {
	Import  *npmTarget `json:"import,omitempty"`
	Require *npmTarget `json:"require,omitempty"`
	Types   string     `json:"types,omitempty"`
	Default string     `json:"default,omitempty"`
}

type npmManifest struct {
	Name        string               `json:"name"`
	Version     string               `json:"version"`
	Description string               `json:"description"`
	License     string               `json:"license"`
	Homepage    string               `json:"homepage"`
	Engines     map[string]string    `json:"engines"`
	SideEffects bool                 `json:"sideEffects"`
	Main        string               `json:"main"`
	Types       string               `json:"types"`
	Exports     map[string]npmTarget `json:"exports"`
}

func (s *source) npmPackage() ([]byte, error) {
	from, err := s.clientFiles("javascript", "quorate.mjs", "quorate.d.mts", "testing.mjs", "testing.d.mts")
	if err != nil {
		return nil, err
	}
	manifest := npmManifest{
		Name: "quorate", Version: s.version, Description: clientDescription, License: licence, Homepage: homepage,
		Engines: map[string]string{"node": ">=18"}, Main: "quorate.js", Types: "quorate.d.ts",
		Exports: map[string]npmTarget{"./package.json": {Default: "./package.json"}},
	}
	var files []file
	add := func(name string, content []byte) { files = append(files, plain("package/"+name, content)) }
	for _, entry := range [][2]string{{".", "quorate"}, {"./testing", "testing"}} {
		name := entry[1]
		script, err := commonJS(string(from[name+".mjs"]))
		if err != nil {
			return nil, fmt.Errorf("%s.mjs: %w", name, err)
		}
		add(name+".mjs", from[name+".mjs"])
		add(name+".d.mts", from[name+".d.mts"])
		add(name+".js", []byte(script))
		add(name+".d.ts", []byte(asScripts.Replace(string(from[name+".d.mts"]))))
		manifest.Exports[entry[0]] = npmTarget{
			Import:  &npmTarget{Types: "./" + name + ".d.mts", Default: "./" + name + ".mjs"},
			Require: &npmTarget{Types: "./" + name + ".d.ts", Default: "./" + name + ".js"},
		}
	}
	text, err := json.MarshalIndent(manifest, "", "  ")
	if err != nil {
		return nil, err
	}
	add("package.json", append(text, '\n'))
	add("README.md", from["README.md"])
	add("LICENSE", from["LICENSE"])
	return gzipTarOf(files, s.time)
}

var (
	asScripts    = strings.NewReplacer(`.mjs"`, `.js"`)
	importsNames = regexp.MustCompile(`^import (\{.*\}) from (".*");$`)
	exportsOne   = regexp.MustCompile(`^export (?:class|function|async function) (\w+)`)
	constantName = regexp.MustCompile(`(\w+) = `)
)

// commonJS converts a module for require. It knows only the forms of import and export that the client uses.
func commonJS(module string) (string, error) {
	lines, exports := strings.Split(module, "\n"), ""
	for i, line := range lines {
		var names [][]string
		switch imported := importsNames.FindStringSubmatch(line); {
		case imported != nil:
			lines[i] = fmt.Sprintf("const %s = require(%s);",
				strings.ReplaceAll(imported[1], " as ", ": "), asScripts.Replace(imported[2]))
		case exportsOne.MatchString(line):
			names = exportsOne.FindAllStringSubmatch(line, 1)
		case strings.HasPrefix(line, "export const "):
			names = constantName.FindAllStringSubmatch(line, -1)
		case strings.HasPrefix(line, "import "), strings.HasPrefix(line, "export "):
			return "", fmt.Errorf("line %d cannot be converted to CommonJS: %s", i+1, line)
		}
		for _, name := range names {
			lines[i] = strings.TrimPrefix(line, "export ")
			exports += fmt.Sprintf("exports.%s = %[1]s;\n", name[1])
		}
	}
	return `"use strict"; ` + strings.Join(lines, "\n") + exports, nil
}

var preRelease = regexp.MustCompile(`^(?:(a)lpha|(b)eta|(rc))\.?(\d*)$`)

// pythonVersion spells a version as PEP 440 requires.
func pythonVersion(version string) string {
	release, label, found := strings.Cut(version, "-")
	switch m := preRelease.FindStringSubmatch(label); {
	case !found:
		return release
	case m != nil && m[4] == "":
		return release + m[1] + m[2] + m[3] + "0"
	case m != nil:
		return release + m[1] + m[2] + m[3] + m[4]
	case label == "dev":
		return release + ".dev0"
	}
	return release + ".dev0+" + label
}

// wheel makes the client the package quorate, since only a package can be marked as having types.
func (s *source) wheel() ([]byte, error) {
	from, err := s.clientFiles("python", "quorate.py", "testing.py")
	if err != nil {
		return nil, err
	}
	version := pythonVersion(s.version)
	info := "quorate_client-" + version + ".dist-info/"
	files := []file{
		plain("quorate/__init__.py", from["quorate.py"]), plain("quorate/testing.py", from["testing.py"]),
		plain("quorate/py.typed", nil), plain(info+"LICENSE", from["LICENSE"]),
		plain(info+"METADATA", fmt.Appendf(nil, `Metadata-Version: 2.1
Name: quorate-client
Version: %s
Summary: %s
Home-page: %s
License: %s
Classifier: Typing :: Typed
Requires-Python: >=3.9
Description-Content-Type: text/markdown

%s`, version, clientDescription, homepage, licence, from["README.md"])),
		plain(info+"WHEEL",
			[]byte("Wheel-Version: 1.0\nGenerator: quorate\nRoot-Is-Purelib: true\nTag: py3-none-any\n")),
	}
	var record []byte
	for _, f := range files {
		sum := sha256.Sum256(f.content)
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n",
			f.name, base64.RawURLEncoding.EncodeToString(sum[:]), len(f.content))
	}
	return zipOf(append(files, plain(info+"RECORD", fmt.Appendf(record, "%sRECORD,,\n", info))), s.time)
}

// javaSources adds the package line, which the files lack so that they can be copied into any package.
func (s *source) javaSources() (files []file, _ error) {
	for _, name := range []string{"Quorate.java", "LocalNode.java"} {
		content, err := s.read("clients/java/" + name)
		if err != nil {
			return nil, err
		}
		files = append(files, plain("io/quorate/"+name, append([]byte("package io.quorate;\n\n"), content...)))
	}
	const module = "module io.quorate {\n  requires java.net.http;\n  exports io.quorate;\n}\n"
	return append(files, plain("module-info.java", []byte(module))), nil
}

func (s *source) jar(ctx context.Context, dir string) ([]byte, error) {
	from, err := s.clientFiles("java")
	if err != nil {
		return nil, err
	}
	sources, err := s.javaSources()
	if err != nil {
		return nil, err
	}
	if err := writeFiles(dir, sources); err != nil {
		return nil, err
	}
	args := []string{"--release", "17", "-encoding", "UTF-8", "-g", "-parameters"}
	for _, f := range sources {
		args = append(args, f.name)
	}
	if _, err := output(ctx, dir, os.Environ(), "javac", args...); err != nil {
		return nil, fmt.Errorf("it needs a JDK of version 17 or later: %w", err)
	}
	files := []file{
		plain("META-INF/MANIFEST.MF", fmt.Appendf(nil, "Manifest-Version: 1.0\r\n"+
			"Implementation-Title: quorate-client\r\nImplementation-Version: %s\r\n\r\n", s.version)),
		plain("META-INF/LICENSE", from["LICENSE"]), plain("META-INF/README", from["README.md"]),
		plain("META-INF/maven/io.quorate/quorate-client/pom.xml", s.pom()),
	}
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".class" {
			return err
		}
		class, err := os.ReadFile(filepath.Join(dir, name))
		files = append(files, plain(name, class))
		return err
	})
	if err != nil {
		return nil, err
	}
	return zipOf(files, s.time)
}

func (s *source) pom() []byte {
	return fmt.Appendf(nil, `<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.quorate</groupId>
  <artifactId>quorate-client</artifactId>
  <version>%s</version>
  <packaging>jar</packaging>
  <name>quorate-client</name>
  <description>%s</description>
  <url>%s</url>
  <licenses><license><name>%s</name></license></licenses>
  <scm><url>%[3]s</url></scm>
</project>
`, s.version, clientDescription, homepage, licence)
}
