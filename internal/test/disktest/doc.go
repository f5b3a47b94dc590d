// Package disktest provides an in-memory disk.Folder, in which tests cut the power or make an
// operation fail. [Folder.Fates] lists the states that a disk may be in afterwards, and
// [Folder.Restart] returns the folder in one of those states.
package disktest
