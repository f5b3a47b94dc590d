package cli

import (
	"os"
	"path/filepath"
	"testing"
)

// TestAdvertise: the advertised addresses can be set by flag, variable or file.
func TestAdvertise(t *testing.T) {
	want := advertiseFlags{ClientAdvertise: "db.example:14222", ClusterAdvertise: "db.example"}
	check := func(how string, args ...string) {
		t.Helper()
		if got, err := parseServer(t, args...); err != nil || got.advertiseFlags != want {
			t.Errorf("by %s: %v, %+v", how, err, got.advertiseFlags)
		}
	}
	check("flags", "--client-advertise", want.ClientAdvertise, "--cluster-advertise", want.ClusterAdvertise)
	file := filepath.Join(t.TempDir(), "q.yaml")
	if err := os.WriteFile(file, []byte("client-advertise: db.example:14222\ncluster-advertise: db.example\n"),
		0o600); err != nil {
		t.Fatal(err)
	}
	check("a file", "--config", file)
	t.Setenv("QUORATE_CLIENT_ADVERTISE", want.ClientAdvertise)
	t.Setenv("QUORATE_CLUSTER_ADVERTISE", want.ClusterAdvertise)
	check("variables")
}
