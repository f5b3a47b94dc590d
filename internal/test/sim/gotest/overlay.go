package main

import (
	"bytes"
	"embed"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// edit replaces a text that a file of Go's library must contain exactly once.
type edit struct{ file, old, new string }

// wrap renames a function by prefixing its name with sim_. A file in the folder added defines the
// replacement.
func wrap(file, name string) edit {
	return edit{file, "\nfunc " + name + "(", "\nfunc sim_" + name + "("}
}

func wrapMethod(file, receiver, name string) edit {
	return edit{file, "\nfunc (" + receiver + ") " + name + "(", "\nfunc (" + receiver + ") sim_" + name + "("}
}

var edits = []edit{
	// A goroutine belongs to a group, which can be stopped.
	{"runtime/runtime2.go", "\tvalgrindStackID uintptr\n", "\tvalgrindStackID uintptr\n\tsimGroup *SimGroup\n"},
	{"runtime/proc.go", "\tmcall(park_m)\n", "\tmcall(park_m)\n\tsimWoken(reason)\n"},
	wrap("runtime/proc.go", "newproc1"),
	wrap("time/sleep.go", "AfterFunc"),

	// A process has its own sockets, files, environment and exit. nats-server takes no listener or
	// dialer for its routes.
	wrapMethod("net/dial.go", "d *Dialer", "DialContext"),
	wrapMethod("net/dial.go", "lc *ListenConfig", "Listen"),
	{"net/fd_posix.go", "\ntype netFD struct {\n", "\ntype netFD struct {\n\tsim Conn\n"},
	wrapMethod("net/tcpsock.go", "c *TCPConn", "ReadFrom"),
	wrapMethod("net/tcpsock.go", "c *TCPConn", "WriteTo"),
	wrapMethod("net/tcpsock.go", "c *TCPConn", "CloseWrite"),
	wrap("os/file.go", "OpenFile"),
	wrap("os/proc.go", "Exit"),
	wrap("syscall/env_unix.go", "Getenv"),
	wrap("syscall/env_unix.go", "Environ"),

	// A test body may have subtests.
	{"testing/testing.go", `panic("testing: t.Run called inside synctest bubble")`, ""},
	{"testing/testing.go", "isSynctest: true,", "isSynctest: true, w: os.Stdout,"},
}

// moduleEdits are the edits to files of this module.
var moduleEdits = []edit{
	// A node can report another version to its peers.
	{"internal/server/cluster/hellos.go", "Version: api.Version,", "Version: simVersion(api.Version),"},
}

// added holds the files that the overlay adds to Go's library or to this module, or that replace an existing
// file. The first line of each says where: "// goroot: path" or "// module: path".
//
//go:embed added/*.txt
var added embed.FS

// writeOverlay writes the overlay into dir, and returns the path of its index.
func writeOverlay(dir, goroot, module string) (string, error) {
	files := map[string][]byte{}
	if err := applyEdits(files, filepath.Join(goroot, "src"), edits); err != nil {
		return "", err
	}
	if err := applyEdits(files, module, moduleEdits); err != nil {
		return "", err
	}
	if err := addFiles(files, map[string]string{"goroot": filepath.Join(goroot, "src"), "module": module}); err != nil {
		return "", err
	}
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, filepath.Base(filepath.Dir(path))+"-"+filepath.Base(path)+".txt")
		if err := writeIfChanged(replace[path], text); err != nil {
			return "", err
		}
	}
	index, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, writeIfChanged(path, index)
}

func applyEdits(files map[string][]byte, src string, edits []edit) (err error) {
	for _, e := range edits {
		path := filepath.Join(src, e.file)
		if files[path] == nil {
			if files[path], err = os.ReadFile(path); err != nil {
				return err
			}
		}
		if n := bytes.Count(files[path], []byte(e.old)); n != 1 {
			return fmt.Errorf("%s has %q %d times, not once; adapt the edit in gotest/overlay.go", e.file, e.old, n)
		}
		files[path] = bytes.Replace(files[path], []byte(e.old), []byte(e.new), 1)
	}
	return nil
}

func addFiles(files map[string][]byte, roots map[string]string) error {
	entries, err := added.ReadDir("added")
	if err != nil {
		return err
	}
	for _, entry := range entries {
		text, err := added.ReadFile("added/" + entry.Name())
		if err != nil {
			return err
		}
		first, _, _ := strings.Cut(string(text), "\n")
		root, path, _ := strings.Cut(strings.TrimPrefix(first, "// "), ": ")
		if roots[root] == "" {
			return fmt.Errorf("the first line of %s does not say where the file goes", entry.Name())
		}
		files[filepath.Join(roots[root], path)] = text
	}
	return nil
}

// writeIfChanged leaves an unchanged file alone, since another run may be compiling it.
func writeIfChanged(path string, text []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	return os.WriteFile(path, text, 0o600)
}
