package testcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"unsafe"

	"github.com/quorate/quorate/internal/base/disk"
)

// Disk is a separate file system, stored in a file, whose power can be cut. After a cut nothing reaches it,
// and whatever was written but not synced is lost, both file contents and names.
type Disk struct {
	Dir   string // where it is mounted
	t     testing.TB
	image string
}

// diskBytes is a disk's size. It has room for several of the log's 8 MiB segments.
const diskBytes = 400 << 20

// NewDisk creates and mounts a file system, or skips the test when that is not possible here. The disk is
// removed when the test ends.
func NewDisk(t testing.TB) *Disk {
	t.Helper()
	return NewDiskOf(t, diskBytes)
}

// NewDiskOf is NewDisk with a size. Only what is written takes room on the machine.
func NewDiskOf(t testing.TB, size int64) *Disk {
	t.Helper()
	NeedRoot(t, "mounted file systems", "mkfs.ext4", "mount", "umount", "losetup")
	sweepDisks()
	root, err := os.MkdirTemp("", fmt.Sprintf("quorate-disk-%d-", os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	d := &Disk{t: t, image: filepath.Join(root, "image"), Dir: filepath.Join(root, "mnt")}
	t.Cleanup(func() {
		output("umount -l " + d.Dir) // the disk may not be mounted
		os.RemoveAll(root)
	})
	if err := errors.Join(os.WriteFile(d.image, nil, 0o600), os.Truncate(d.image, size),
		os.Mkdir(d.Dir, 0o750)); err != nil {
		t.Fatal(err)
	}
	// Reserve no blocks for root: the test runs as root, and a full disk must be full.
	if out, err := output("mkfs.ext4 -q -F -m 0 -E lazy_itable_init=0,lazy_journal_init=0 " + d.image); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := d.mount("rw"); err != nil {
		t.Skipf("NOT RUN: no file system can be mounted here: %v", err)
	}
	return d
}

// Disks creates n disks.
func Disks(t testing.TB, n int) (disks []*Disk) {
	t.Helper()
	for range n {
		disks = append(disks, NewDisk(t))
	}
	return disks
}

// mounting lets one test at a time choose a free loop device.
var mounting sync.Mutex

// mount mounts the disk so that the file system writes nothing back on its own for five minutes. Only synced
// data then survives a cut.
func (d *Disk) mount(mode string) error {
	mounting.Lock()
	defer mounting.Unlock()
	out, err := output(fmt.Sprintf("mount -o loop,commit=300,%s %s %s", mode, d.image, d.Dir))
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// unmount waits until the file system is gone from the kernel. Until then, mount would attach the same file
// system again, with its power cut. A process that is just being started may have one of its files open, or a
// copy of the mount in a namespace of its own.
func (d *Disk) unmount() {
	d.t.Helper()
	silent := func(command string) func() error {
		return func() error {
			out, err := output(command)
			if out != "" {
				return errors.New(out)
			}
			return err
		}
	}
	Eventually(d.t, "the disk is unmounted", silent("umount "+d.Dir))
	// Removing the directory also removes the copies of the mount.
	if err := errors.Join(os.Remove(d.Dir), os.Mkdir(d.Dir, 0o750)); err != nil {
		d.t.Fatal(err)
	}
	Eventually(d.t, "no loop device has the disk", silent("losetup -j "+d.image))
}

// shutdown is FS_IOC_SHUTDOWN, and noFlush its flag not to write the journal first. xfs_io -x -c
// shutdown does the same.
const (
	shutdown = 0x8004587d
	noFlush  = 2
)

// Cut cuts the power. The node that uses the disk keeps running for as long as it can without a disk.
func (d *Disk) Cut() error {
	f, err := os.Open(d.Dir)
	if err != nil {
		return err
	}
	defer f.Close()
	flag := uint32(noFlush)
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, f.Fd(), shutdown, uintptr(unsafe.Pointer(&flag))); errno != 0 {
		return fmt.Errorf("cut the power of %s: %w", d.Dir, errno)
	}
	return nil
}

// Restore mounts the disk again after a cut, with whatever survived. The processes that used it must have exited.
func (d *Disk) Restore() {
	d.t.Helper()
	d.unmount()
	if err := d.mount("rw"); err != nil {
		d.t.Fatal(err)
	}
}

// MakeReadOnly mounts the disk read-only. The processes that wrote to it must have exited.
func (d *Disk) MakeReadOnly() {
	d.t.Helper()
	d.unmount()
	if err := d.mount("ro"); err != nil {
		d.t.Fatal(err)
	}
}

const ballast = "ballast"

// Fill leaves no room on the disk.
func (d *Disk) Fill() error {
	f, err := os.Create(filepath.Join(d.Dir, ballast))
	if err != nil {
		return err
	}
	defer f.Close()
	for at, size := int64(0), int64(64<<20); size > 0; { // reserving space is faster than writing it
		if err := reserve(f, at, size); err == nil {
			at += size
		} else if errors.Is(err, syscall.ENOSPC) {
			size /= 2 // fill the remaining space with smaller pieces
		} else {
			return err
		}
	}
	return nil
}

// Free removes the file that Fill wrote, durably: otherwise a power cut would bring the file back.
func (d *Disk) Free() error {
	return errors.Join(os.Remove(filepath.Join(d.Dir, ballast)), disk.SyncDir(d.Dir))
}

var diskOf = regexp.MustCompile(`/quorate-disk-(\d+)-[^/]+$`)

// sweepDisks removes the disks that killed tests left behind.
func sweepDisks() {
	roots, _ := filepath.Glob(filepath.Join(os.TempDir(), "quorate-disk-*")) // the pattern is valid
	for _, root := range roots {
		found := diskOf.FindStringSubmatch(root)
		if found == nil {
			continue
		}
		if _, err := os.Stat("/proc/" + found[1]); os.IsNotExist(err) {
			output("umount -l " + filepath.Join(root, "mnt")) // the disk may not be mounted
			os.RemoveAll(root)
		}
	}
}
