package e2e

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/klauspost/compress/s2"
	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/boltfile"
	"github.com/quorate/quorate/internal/base/disk"
)

// WithoutHoles reads the parts of a file that have blocks allocated. A small state file ends in a hole of 16 MiB.
func WithoutHoles(path string) (all []byte, _ error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for at := int64(0); ; {
		begin, end, err := disk.NextData(file, at)
		if err != nil {
			return os.ReadFile(path)
		}
		if begin < 0 {
			return all, nil
		}
		have := len(all)
		all = slices.Grow(all, int(end-begin))[:have+int(end-begin)]
		if _, err := file.ReadAt(all[have:], begin); err != nil && err != io.EOF {
			return nil, err
		}
		at = end
	}
}

// Searchable returns the bytes of a node's file. Those of a state file are followed by its packed records, unpacked.
func Searchable(path string) (all []byte, err error) {
	for range 20 { // a running node may be writing it
		if all, err = WithoutHoles(path); err != nil || filepath.Base(path) != "store.db" ||
			!bytes.Contains(all, []byte("bodies")) {
			return all, err
		}
		var records []byte
		if records, err = unpack(path); err == nil {
			return append(all, records...), nil
		}
	}
	return all, err
}

// unpack reads a copy of the file by the format in stores/fsm/bodies.go, and without that code.
func unpack(path string) (records []byte, _ error) {
	const blockSize = 2014
	copied, err := os.CreateTemp("", "unpack")
	if err != nil {
		return nil, err
	}
	defer os.Remove(copied.Name())
	raw, err := os.ReadFile(path)
	if err == nil {
		_, err = copied.Write(raw)
	}
	if err := errors.Join(err, copied.Close()); err != nil {
		return nil, err
	}
	err = boltfile.Guard(func() error {
		db, err := bolt.Open(copied.Name(), 0, &bolt.Options{ReadOnly: true})
		if err != nil {
			return err
		}
		defer db.Close()
		return db.View(func(tx *bolt.Tx) error {
			blocks := tx.Bucket([]byte("bodies"))
			if blocks == nil {
				return nil
			}
			bodies := make([]byte, min(binary.BigEndian.Uint64(tx.Bucket([]byte("meta")).Get([]byte("bodies"))), 1<<30))
			blocks.ForEach(func(key, block []byte) error {
				to := bodies[binary.BigEndian.Uint64(key)*blockSize:]
				for block[0]&0x80 != 0 {
					end := 4 + binary.BigEndian.Uint16(block[2:])
					copy(to[binary.BigEndian.Uint16(block)&0x7fff:], block[4:end])
					block = block[end:]
				}
				copy(to[binary.BigEndian.Uint16(block):], block[2:])
				return nil
			})
			return tx.Bucket([]byte("events")).ForEach(func(_, value []byte) (err error) {
				if value[4] != 0 {
					return nil
				}
				r := bytes.NewReader(value[5:])
				offset, _ := binary.ReadUvarint(r)
				length, _ := binary.ReadUvarint(r)
				record := bodies[offset:][:length]
				if size, _ := binary.ReadUvarint(r); size != length {
					record, err = s2.Decode(nil, record)
				}
				records = append(records, record...)
				return err
			})
		})
	})
	return records, err
}
