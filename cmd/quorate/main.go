// Command quorate runs a node of an event-store cluster that speaks NATS, and is its command line.
// Package internal/cli implements all commands.
package main

import (
	"os"

	"github.com/quorate/quorate/internal/cli"
)

// commit is set by the linker; see the Makefile.
var commit string

func main() { os.Exit(cli.Main(commit)) }
