// Package disktest has a disk.Folder in memory, in which tests cut the power or let an operation
// fail. [Folder.Fates] lists what a disk may then hold, and [Folder.Restart] makes it so.
package disktest
