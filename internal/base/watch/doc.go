// Package watch provides ways to wait: for a change ([Signal]), for work that concurrent callers
// share ([Round]), for work under way ([Tasks]), and for a state that does not signal its changes
// ([Poll]). None costs a goroutine or a channel while no caller waits. [Pulse] notices that the
// process itself was paused.
package watch
