package node_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// Deleting data frees the log on a full disk, although the leader has room and so is in no hurry to scrub.
func TestDeletingFreesTheLogOfAFullDisk(t *testing.T) {
	t.Parallel()
	for name, subject := range map[string]string{
		"a stream": "es.orders.write.delete.big", "a store": "es.config.write.delete.orders",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var d disks
			var dirs [3]string
			c := start(t, 3, d.use, func(cfg *node.Config) { dirs[cfg.Name[1]-'1'] = cfg.Data })
			cl, data := c.client(0), bytes.Repeat([]byte("BULK"), 100)
			c.fill(cl, "orders", "")
			if _, err := cl.Store("orders").Append(t.Context(), "big", []api.NewEvent{{Type: "T", DataBase64: data}},
				client.Any); err != nil {
				t.Fatal(err)
			}
			c.sameState("orders")
			full := (c.leads("orders") + 1) % 3
			freed := func() error {
				paths, _ := filepath.Glob(filepath.Join(dirs[full], "raft*"))
				for _, path := range paths {
					if b, err := os.ReadFile(path); err != nil || bytes.Contains(b, data) {
						return fmt.Errorf("%s may have the event (%v)", path, err)
					}
				}
				return nil
			}
			if freed() == nil {
				t.Fatal("the event is not in the log")
			}
			if m, err := cl.Conn().Request(subject, nil, testcluster.Patience); err != nil ||
				m.Header.Get(api.HeaderError) != "" {
				t.Fatalf("%v, %v", m, err)
			}
			c.setFree(&d, full, short)
			testcluster.Eventually(t, "the event leaves the log", freed)
		})
	}
}
