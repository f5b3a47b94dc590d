package wal_test

import (
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// Two Raft groups keep their logs in one place. raft.NewRaft takes each store as its LogStore and StableStore.
func Example() {
	dir, err := os.MkdirTemp("", "wal")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	logs, err := wal.OpenSegments(wal.Config{Path: filepath.Join(dir, "raft.db"), NodeID: "n1"})
	if err != nil {
		log.Fatal(err)
	}
	defer logs.Close()

	for group := uint64(1); group <= 2; group++ {
		store, err := logs.Open(wal.GroupID{Store: group, Incarnation: 1})
		if err != nil {
			log.Fatal(err)
		}
		defer store.Close()
		// On return the entry is on the disk.
		entry := &raft.Log{Index: 1, Term: 1, Data: fmt.Appendf(nil, "first entry of group %d", group)}
		if err := store.StoreLog(entry); err != nil {
			log.Fatal(err)
		}
		var read raft.Log
		if err := store.GetLog(1, &read); err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s\n", read.Data)
	}
	// Output:
	// first entry of group 1
	// first entry of group 2
}
