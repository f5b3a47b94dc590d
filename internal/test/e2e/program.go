//go:build quorate_sim

package e2e

import (
	"context"
	"os"

	"github.com/quorate/quorate/internal/cli"
	"github.com/quorate/quorate/internal/test/sim"
)

// Simulated processes run the program inside the test binary. Only gotest sets the build tag, so
// tests with real processes do not link the program. The overlay cannot add this file, because
// go mod tidy must see its imports.
func init() {
	sim.Quorate = func(ctx context.Context, c sim.Command, hangups chan os.Signal) int {
		return cli.Run(ctx, cli.Process{
			Args: c.Args, Stdin: c.Stdin, Stdout: c.Stdout, Stderr: c.Stderr, Hangups: hangups,
		})
	}
}
