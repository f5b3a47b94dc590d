// Package recovery brings back a cluster that has permanently lost the majority of its disks.
//
// A [Disk] is the data directory of a stopped node. Its [Survey] describes its replica of every
// store. [Decide] is a pure function of the surveys of all remaining disks. For each store without
// a majority it picks the disk with the best log, which gets one more entry: a configuration of the
// remaining members, in a term that none of them has seen. [Disk.Recover] writes one disk's share
// of that decision. Raft does the rest when the nodes start.
//
// The invariant: every remaining disk reaches the same decision, whatever was written before a
// crash. So the same command may be repeated on any of them.
//
// internal/server/cluster/recovery.go keeps lost disks out if they come back.
package recovery
