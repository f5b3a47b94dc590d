// Package sim runs programs as simulated processes in one bubble of testing/synctest, over a
// network in memory. The clock moves only while every goroutine waits, so no time-out depends on
// the load of the machine, and an idle hour costs seconds.
//
// A [Process] is a group of goroutines with its own arguments, environment, files and sockets. It
// can be stopped, continued and killed as by a signal. The [Network] delays, holds and resets what
// processes send. Files are real, and take no time.
//
// Processes need a few hooks in Go's library. Command gotest, in the folder below, runs go test
// with an overlay that adds them. [Available] reports whether this binary has them.
//
// The scheduler still picks goroutines at random, so a seed repeats the faults of a run and not
// every step. There are no power cuts, and no limits on memory, disks or processors.
package sim
