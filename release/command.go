package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// output runs a program in a folder, with exactly this environment, and returns what it prints.
func output(ctx context.Context, dir string, env []string, name string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, env, &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

func git(ctx context.Context, dir string, args ...string) (string, error) {
	out, err := output(ctx, dir, os.Environ(), "git", args...)
	return strings.TrimSpace(string(out)), err
}

// goSettings override the user's settings that would change the compiled program. None is empty, since Go
// would then use the value from go env -w.
var goSettings = []string{
	"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false", "GOWORK=off",
	"GOAMD64=v1", "GOARM64=v8.0", "GOFIPS140=off",
}

func goFor(ctx context.Context, on platform, dir string, args ...string) (string, error) {
	env := slices.Concat(os.Environ(), goSettings, []string{"GOOS=" + on.os, "GOARCH=" + on.arch})
	out, err := output(ctx, dir, env, "go", args...)
	return strings.TrimSpace(string(out)), err
}
