// Package boltfile keeps a damaged bbolt file from ending the process, and wipes its free pages.
//
// bbolt maps its file into memory, and panics on a corrupt page. If the file ends too early, or the
// disk fails, the processor faults instead. Go ends the process for that, unless the goroutine has
// asked for a panic. [Guard] asks for it, and turns both into a [PanicError].
//
// The invariant: all code that reads a mapped file runs in Guard.
package boltfile
