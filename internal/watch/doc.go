// Package watch has two ways to wait without a timer: for a change ([Signal]), and for work that
// concurrent callers share ([Round]). Both cost no goroutine and no channel while no caller waits.
package watch
