// Package watch has the ways to wait: for a change ([Signal]), for work that concurrent callers
// share ([Round]), for work under way ([Tasks]), and for a state that tells of no change ([Poll]).
// None costs a goroutine or a channel while no caller waits.
package watch
