// Package manual runs the commands of the manual, the examples, and the files in deploy and docker.
package manual

import (
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
