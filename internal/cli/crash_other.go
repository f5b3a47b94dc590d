//go:build !unix

package cli

// abortOnCrash does nothing: nodes do not run on these systems.
func abortOnCrash() {}
