package wal

import (
	"errors"
	"testing"
)

// bbolt's Cursor.Last does not return when a transaction has deleted everything in a bucket of
// several pages. A checkpoint that calls it there hangs, and so does this test.
func TestALogIsEmptiedInOneTransaction(t *testing.T) {
	cfg := smallConfig(t)
	fillPages(t, cfg)
	l, s := openTest(t, cfg)
	if err := errors.Join(s.DeleteRange(1, 200), l.Close()); err != nil {
		t.Fatal(err)
	}
	checkpointAll(t, cfg)
	l, s = openTest(t, cfg)
	if h := l.groups[testID].checkpointed.getHead(); h != (head{}) {
		t.Errorf("the bbolt file has %+v of an empty log", h)
	}
	if err := errors.Join(s.StoreLogs(testEntries(1, 1)), l.Close()); err != nil {
		t.Fatal(err)
	}
}
