// Package cluster tests what nodes do together: failover, members, sleep, repair, erasure, backups
// and rolling upgrades.
package cluster

import (
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
