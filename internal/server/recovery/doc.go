// Package recovery brings a cluster back that has lost the majority of its disks for good.
//
// A [Disk] is the data directory of a stopped node. Its [Survey] says what it has of every store.
// [Decide] is a pure function of the surveys of all disks that are left. For each store without a
// majority it names the disk with the best log, which gets one more entry: a configuration of the
// members that are left, in a term that nobody knows. [Disk.Recover] writes what is for one disk.
// Raft does the rest when the nodes start.
//
// The invariant: every disk that is left comes to the same decision, whatever was written before a
// crash. So the same command may be repeated on any of them.
//
// What keeps lost disks apart that come back is in internal/server/cluster/recovery.go.
package recovery
