package fsm

import (
	"encoding/binary"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
)

// keyKeySum, in the bucket meta, avoids reading all keys on every open. Release 0.4.0 neither reads nor
// updates it, so it is valid only for the applied index that it contains:
//
//	applied (8) · the sum of keyHash over all keys (8) · CRC32C
var keyKeySum = []byte("keysum")

// keyHash spreads a key's checksum, which covers name and value, over 64 bits. It is 0 for no key.
func keyHash(sealed []byte) uint64 {
	if len(sealed) < 4 {
		return 0
	}
	x := uint64(len(sealed))<<32 | uint64(binary.BigEndian.Uint32(sealed[len(sealed)-4:]))
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9 // the finalizer of SplitMix64
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func (s *state) writeKeySum(meta *bolt.Bucket) error {
	if s.keys == 0 {
		return nil
	}
	return meta.Put(keyKeySum, seal(keyKeySum, append(u64(s.applied), u64(s.keySum)...)))
}

// keySum returns the sum of keyHash over the file's keys.
func (d *disk) keySum() (sum uint64) {
	noted, err := unseal(keyKeySum, d.tx.Bucket(bucketMeta).Get(keyKeySum))
	if err == nil && len(noted) == 16 && parseU64(noted[:8]) == d.st.applied {
		return parseU64(noted[8:])
	}
	// Data of 0.4.0 has no valid stored sum. The key count stops the loop if the tree is damaged.
	cursor, left := d.keys.Cursor(), d.st.keys
	for key, sealed := cursor.First(); key != nil && left > 0; key, sealed = cursor.Next() {
		sum, left = sum+keyHash(sealed), left-1
	}
	return sum
}

// HistoryAt identifies the events up to the position. Like Info, it does not count as a use of the file.
func (f *FSM) HistoryAt(position uint64) (h api.History, err error) {
	release, err := f.acquireUncounted()
	if err != nil {
		return "", err
	}
	defer release()
	err = f.readAcquired(nil, func(v *readTx, _ overlaid) error {
		h = v.historyAt(position)
		return nil
	})
	return h, err
}

// history identifies the whole state.
func (v *readTx) history() api.History { return v.historyAt(v.st.position).WithKeys(v.st.keySum) }

// historyAt identifies the events up to the position. It is unknown if there is no event there, or it
// cannot be read.
func (v *readTx) historyAt(position uint64) api.History {
	rec, ok := v.peek(position)
	if !ok && position > 0 {
		return ""
	}
	return api.HistoryAt(position, rec.version, rec.time)
}
