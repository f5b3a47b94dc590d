package wal

import (
	"bytes"
	"fmt"

	bolt "go.etcd.io/bbolt"
)

// The directory is the list of the groups' bucket names in the bbolt file. A group that is missing from it
// would come back as if it had never voted. A name is covered only by the checksum of its group's header,
// which is on a separate page. So a start only counts the names, and findGroup verifies the ones that it
// depends on.

func damagedDirectory(format string, args ...any) error {
	return &CorruptError{Item: "directory", Detail: fmt.Sprintf(format, args...)}
}

// eachGroup calls f for every name in order. It reads no page of a group.
func eachGroup(tx *bolt.Tx, f func(GroupID) error) error {
	var before []byte
	c := tx.Cursor()
	for name, _ := c.First(); name != nil; name, _ = c.Next() {
		if bytes.Equal(name, metaBucket) {
			continue
		}
		if len(name) != groupIDSize || bytes.Compare(before, name) >= 0 {
			return damagedDirectory("wanted names of %d bytes in order, found %.32x behind %x",
				groupIDSize, name, before)
		}
		if err := f(groupIDFrom(name)); err != nil {
			return err
		}
		before = name
	}
	return nil
}

// findGroup returns a group's bucket and header, or nil if the file certainly does not have the group.
func findGroup(tx *bolt.Tx, id GroupID) (*bolt.Bucket, head, error) {
	b := tx.Bucket(id.bytes())
	if b == nil {
		return nil, head{}, checkAbsent(tx, id)
	}
	h, err := decodeHead(id, b.Get(headKey))
	return b, h, err
}

// checkAbsent verifies the two names on either side of where the group's name would be. A damaged name keeps
// its position, so if the group's name were damaged, it would be one of those two.
func checkAbsent(tx *bolt.Tx, id GroupID) error {
	name, c := id.bytes(), tx.Cursor()
	next, _ := c.Seek(name)
	if bytes.Equal(next, metaBucket) {
		next, _ = c.Next()
	}
	back := c.Prev
	if k, _ := c.Seek(name); k == nil {
		back = c.Last
	}
	before, _ := back()
	if bytes.Equal(before, metaBucket) {
		before, _ = c.Prev()
	}
	if bytes.Compare(before, name) >= 0 || next != nil && bytes.Compare(next, name) <= 0 {
		return damagedDirectory("wanted the place of group %s, found that between %.32x and %.32x", id, before, next)
	}
	for _, other := range [][]byte{before, next} {
		if other == nil {
			continue
		}
		b := tx.Bucket(other)
		if b == nil || len(other) != groupIDSize {
			return damagedDirectory("wanted a group, found %.32x", other)
		}
		if _, err := decodeHead(groupIDFrom(other), b.Get(headKey)); err != nil {
			return err
		}
	}
	return nil
}

// has reports whether the file has a bucket for the group.
func (l *checkpointFile) has(id GroupID) (found bool, err error) {
	err = l.view(func(tx *bolt.Tx) error {
		b, _, err := findGroup(tx, id)
		found = b != nil
		return err
	})
	return found, err
}

// ids lists the groups that have a bucket in the file.
func (l *checkpointFile) ids() (ids []GroupID, err error) {
	err = l.view(func(tx *bolt.Tx) error {
		return eachGroup(tx, func(id GroupID) error { ids = append(ids, id); return nil })
	})
	return ids, err
}
