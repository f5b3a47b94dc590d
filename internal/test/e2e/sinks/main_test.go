// Package sinks tests views and feeds, also on the data that earlier releases left.
package sinks

import (
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
