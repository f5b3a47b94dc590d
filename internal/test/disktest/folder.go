package disktest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing/fstest"

	"github.com/quorate/quorate/internal/base/disk"
)

// ErrPowerCut is the error of the operation that Folder.At selects.
var ErrPowerCut = errors.New("the power is gone")

// Folder is a folder that loses power, or fails, at a chosen operation, and then loses what was not synced.
// Syncing a file does not make its name durable, and each unsynced name is lost or kept independently.
type Folder struct {
	Ops     int                 // number of operations attempted
	At      int                 // the operation that fails; negative if none does
	Power   bool                // whether all later operations fail too
	Deaf    func(sync int) bool // selects syncs that do nothing
	Syncs   []int               // the operations that synced something
	serial  int
	names   map[string]*inode // the names as a process sees them
	synced  map[string]*inode // the names that are known to be on disk
	pending []nameChange      // the changes from synced to names, in order
	inodes  []*inode
}

type inode struct {
	now, synced []byte
}

// nameChange gives the inode the name in to, and removes the name in from. Either may be empty, which
// skips that step.
type nameChange struct {
	inode    *inode
	from, to string
}

func (c nameChange) apply(names map[string]*inode) {
	if c.from != "" && names[c.from] == c.inode {
		delete(names, c.from)
	}
	if c.to != "" {
		names[c.to] = c.inode
	}
}

// New returns an empty folder in which nothing fails.
func New() *Folder {
	return &Folder{At: -1, names: map[string]*inode{}, synced: map[string]*inode{}}
}

// op counts an operation.
func (d *Folder) op() error {
	n := d.Ops
	d.Ops++
	if d.At >= 0 && (n == d.At || d.Power && n > d.At) {
		return ErrPowerCut
	}
	return nil
}

// partly reports whether the power is cut during the operation that was just counted. Such an operation may
// still take effect.
func (d *Folder) partly() bool { return d.Power && d.Ops-1 == d.At }

// Over reports whether the operation that At selects was reached.
func (d *Folder) Over() bool { return d.At >= 0 && d.Ops > d.At }

// hears counts a sync, and reports whether it reaches the disk.
func (d *Folder) hears() bool {
	n := len(d.Syncs)
	d.Syncs = append(d.Syncs, d.Ops-1)
	return d.Deaf == nil || !d.Deaf(n)
}

// Fate says what happens to data that was not synced.
type Fate struct {
	Name  string
	names func(change int) bool               // whether a pending change of names is kept
	bytes func(was, is []byte) (whole []byte) // returns what a file contains afterwards
	// alive means that only the process died, not the system: nothing is lost yet, and nothing is synced.
	alive bool
}

const (
	tearing     = 16 // a torn write keeps or loses blocks of this many bytes
	SimpleFates = 5  // the first this many results of Fates treat all files alike
)

// Fates returns the outcomes for unsynced data that every power cut is tested with. For each pending change
// of a name, one Fate keeps only that change, and another loses only that change.
func (d *Folder) Fates() []Fate {
	lost := func(was, _ []byte) []byte { return was }
	kept := func(_, is []byte) []byte { return is }
	yes, no := func(int) bool { return true }, func(int) bool { return false }
	all := []Fate{
		{"all is lost", no, lost, false}, {"names are kept", yes, lost, false}, {"bytes are kept", no, kept, false},
		{"all is kept", yes, kept, false},
		{"the process was killed", nil, nil, true},
	}
	for i := range d.pending {
		all = append(all,
			Fate{
				fmt.Sprintf("of names, %d alone is kept", i), func(change int) bool { return change == i }, kept, false,
			},
			Fate{
				fmt.Sprintf("of names, %d alone is lost", i), func(change int) bool { return change != i }, kept, false,
			})
	}
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(uint64(d.Ops), seed))
		coin := func() bool { return rng.IntN(2) == 0 }
		torn := func(was, is []byte) []byte {
			got := make([]byte, len(was))
			if coin() || len(is) < len(was) { // the new length may reach the disk with or without the bytes
				got = make([]byte, len(is))
			}
			copy(got, was)
			for at := 0; at < min(len(is), len(got)); at += tearing {
				if coin() {
					copy(got[at:min(at+tearing, len(got))], is[at:])
				}
			}
			return got
		}
		all = append(all, Fate{fmt.Sprintf("torn, seed %d", seed), func(int) bool { return coin() }, torn, false})
	}
	return all
}

// Restart returns the folder as the next process finds it.
func (d *Folder) Restart(f Fate) *Folder {
	next := New()
	next.serial = d.serial
	copies := map[*inode]*inode{}
	for _, i := range d.inodes {
		c := &inode{slices.Clone(i.now), slices.Clone(i.synced)}
		if !f.alive {
			c.now = slices.Clone(f.bytes(i.synced, i.now))
			c.synced = slices.Clone(c.now)
		}
		copies[i] = c
		next.inodes = append(next.inodes, c)
	}
	for name, i := range d.synced {
		next.synced[name] = copies[i]
	}
	for i, c := range d.pending {
		c.inode = copies[c.inode]
		if f.alive {
			next.pending = append(next.pending, c)
		} else if f.names(i) {
			c.apply(next.synced)
		}
	}
	next.names = maps.Clone(next.synced)
	for _, c := range next.pending {
		c.apply(next.names)
	}
	return next
}

func (d *Folder) change(c nameChange) {
	c.apply(d.names)
	d.pending = append(d.pending, c)
}

// Create implements disk.Folder.
func (d *Folder) Create(name string) (disk.File, error) {
	err := d.op()
	if err != nil && !d.partly() {
		return nil, err
	}
	i := d.names[name]
	if i == nil {
		i = &inode{}
		d.inodes = append(d.inodes, i)
		d.change(nameChange{i, "", name})
	}
	i.now = nil
	return &file{folder: d, name: name, inode: i}, err
}

// CreateTemp implements disk.Folder.
func (d *Folder) CreateTemp(pattern string) (disk.File, error) {
	d.serial++
	return d.Create(strings.Replace(pattern, "*", strconv.Itoa(d.serial), 1))
}

// Open implements disk.Folder.
func (d *Folder) Open(name string) (disk.File, error) {
	i := d.names[name]
	if i == nil {
		return nil, fs.ErrNotExist
	}
	return &file{folder: d, name: name, inode: i}, nil
}

// Rename implements disk.Folder.
func (d *Folder) Rename(from, to string) error {
	err := d.op()
	i := d.names[from]
	if i == nil {
		return errors.Join(err, fs.ErrNotExist)
	}
	if err == nil || d.partly() {
		d.change(nameChange{i, from, to})
	}
	return err
}

// Remove implements disk.Folder.
func (d *Folder) Remove(name string) error {
	i := d.names[name]
	if i == nil {
		return fs.ErrNotExist
	}
	err := d.op()
	if err == nil || d.partly() {
		d.change(nameChange{i, name, ""})
	}
	return err
}

// List implements disk.Folder.
func (d *Folder) List() ([]string, error) { return slices.Sorted(maps.Keys(d.names)), nil }

// Sync implements disk.Folder.
func (d *Folder) Sync() error {
	if err := d.op(); err != nil {
		return err
	}
	if d.hears() {
		d.synced, d.pending = maps.Clone(d.names), nil
	}
	return nil
}

type file struct {
	folder *Folder
	name   string
	inode  *inode
	read   int
}

func (f *file) Write(p []byte) (int, error) {
	switch err := f.folder.op(); {
	case err == nil:
		f.inode.now = append(f.inode.now, p...)
		return len(p), nil
	case f.folder.partly():
		f.inode.now = append(f.inode.now, p...)
		return 0, err
	case f.folder.Power:
		return 0, err
	default: // for example, the disk is full
		f.inode.now = append(f.inode.now, p[:len(p)/2]...)
		return len(p) / 2, err
	}
}

func (f *file) Read(p []byte) (int, error) {
	n, err := bytes.NewReader(f.inode.now[f.read:]).Read(p)
	f.read += n
	return n, err
}

func (f *file) ReadAt(p []byte, at int64) (int, error) {
	return bytes.NewReader(f.inode.now).ReadAt(p, at)
}

// Truncate can only shorten the file.
func (f *file) Truncate(size int64) error {
	err := f.folder.op()
	if err == nil || f.folder.partly() {
		f.inode.now = f.inode.now[:size]
	}
	return err
}

func (f *file) Sync() error {
	if err := f.folder.op(); err != nil {
		return err
	}
	if f.folder.hears() {
		f.inode.synced = slices.Clone(f.inode.now)
	}
	return nil
}

func (f *file) Name() string { return f.name }

func (f *file) Stat() (fs.FileInfo, error) {
	return fs.Stat(fstest.MapFS{"f": {Data: f.inode.now}}, "f")
}

func (f *file) Close() error { return nil }
