//go:build !unix

package main

// abortOnCrash does nothing: nodes do not run on these systems.
func abortOnCrash() {}
