// Package disk writes files so that a crash leaves them intact, and locks them against other
// processes. Code whose order of writes, renames and syncs matters works on a [Folder], so that its
// tests can cut the power at every step. It also reports the space used by files and free on disks,
// and punches holes.
package disk
