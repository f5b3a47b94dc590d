// Package disk writes files so that a crash leaves them whole, and locks them against other
// processes. Code whose order of writes, renames and syncs matters works on a [Folder], so that its
// tests can cut the power at every step. It also says how much room files and disks have, and
// punches holes.
package disk
