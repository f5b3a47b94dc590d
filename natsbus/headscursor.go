package natsbus

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"
)

// headsCursors encrypts the cursors of cluster.read.heads. A cursor has the number of a change of this node's table,
// which would show a tenant how often the others write.
type headsCursors struct{ key cipher.Block }

// cursorFormat is that of an encrypted block in two halves, and of the node that has issued it.
const cursorFormat = "%x:%x:%s"

func newHeadsCursors() headsCursors {
	key := make([]byte, 16)
	rand.Read(key)
	block, _ := aes.NewCipher(key) // the size is valid
	return headsCursors{block}
}

// seal returns a cursor that is valid only for the scope. It differs each time, even if nothing has changed.
func (c headsCursors) seal(change uint64, scope uint32, node string) string {
	block := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(make([]byte, 0, 16), change), scope)[:16]
	rand.Read(block[12:])
	c.key.Encrypt(block, block)
	return fmt.Sprintf(cursorFormat, binary.BigEndian.Uint64(block), binary.BigEndian.Uint64(block[8:]), node)
}

// open returns the node that has issued the cursor, or "". ok is false unless this process has, for the scope.
func (c headsCursors) open(cursor string, scope uint32) (change uint64, node string, ok bool) {
	var first, second uint64
	if _, err := fmt.Sscanf(cursor, cursorFormat, &first, &second, &node); err != nil {
		return 0, "", false
	}
	block := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, first), second)
	c.key.Decrypt(block, block)
	return binary.BigEndian.Uint64(block), node, binary.BigEndian.Uint32(block[8:]) == scope
}
