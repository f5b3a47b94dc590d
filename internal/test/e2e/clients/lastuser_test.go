package clients

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// A node dies after the last user is removed, but before it removes its record that users exist.
func TestClientsGetInAfterTheLastUserHasGone(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 1)
		c.Nodes[0].Stop()
		if err := os.WriteFile(filepath.Join(c.Nodes[0].Data, "users.json"), []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.StartAll()
		c.CreateStore(c.Client(), "orders")
	})
}
