package clients

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	_ "github.com/oapi-codegen/runtime" // the generated code imports it, and go mod tidy must keep it

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAGeneratedClient runs oapi-codegen on the openapi.json that a node serves, and then the program in
// testdata/generated, which uses the generated client. go.mod pins the generator.
func TestAGeneratedClient(t *testing.T) {
	t.Parallel()
	c, at := startAPI(t, 1)
	run := func(ctx context.Context, name string, args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s %v: %v\n%s", name, args, err, out)
		}
	}
	dir := t.TempDir()
	spec, code := filepath.Join(dir, "openapi.json"), filepath.Join(dir, "client.go")
	overlay, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "program")
	e2e.Succeeds(t)(nil, os.WriteFile(spec, []byte(at.Gets(200, "openapi.json", "").Body), 0o600))
	run(t.Context(), "go", "tool", "oapi-codegen", "-generate", "types,client", "-package", "main", "-o", code, spec)

	// The overlay adds the code to the program. Its path is then always the same, so the build cache keeps it.
	replace, err := json.Marshal(map[string]map[string]string{"Replace": {"testdata/generated/client.go": code}})
	e2e.Succeeds(t)(nil, err)
	e2e.Succeeds(t)(nil, os.WriteFile(overlay, replace, 0o600))
	run(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-s", "-overlay", overlay, "-o", program,
		"./testdata/generated")

	ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
	defer cancel()
	run(ctx, program, c.Nodes[0].API)
}
