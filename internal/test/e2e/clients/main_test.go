// Package clients tests what programs and people see of a cluster: the subjects, HTTP, users, hubs,
// the console, the command line and the clients in other languages.
package clients

import (
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
