package scrub

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
)

// A replica that has moved away may have the last sound copy of an event. A damaged replica asks for it when
// no member can read the event.

// itemQuestion asks for the record of an event, starting at byte offset From.
type itemQuestion struct {
	Position uint64 `json:"position"`
	From     int    `json:"from,omitempty"`
}

// itemPart is the most bytes of a record that one answer carries.
const itemPart = 512 << 10

// MovedItems returns the records of an event that the store's moved replicas have, on any node. exists
// reports whether a node has such a replica at all.
func (s *Scrubber) MovedItems(ctx context.Context, group wal.GroupID, position uint64) (items [][]byte, exists bool) {
	peers := s.Host.Peers()
	for i, a := range s.askAll(ctx, peers,
		Question{Store: Store{Group: group}, Item: &itemQuestion{Position: position}}) {
		exists = exists || a.Moved
		item := a.Item
		for len(a.Item) == itemPart {
			a = s.askAll(ctx, peers[i:i+1],
				Question{Store: Store{Group: group}, Item: &itemQuestion{position, len(item)}})[0]
			item = append(item, a.Item...)
		}
		if a.err == nil && len(item) > 0 {
			items = append(items, item)
		}
	}
	return items, exists
}

// movedItem answers Question.Item from the newest replica that can read the event.
func (s *Scrubber) movedItem(q Question) (a answer) {
	moved, _ := ListMoved(s.Dir) // folders that cannot be listed are of no help
	for _, m := range slices.Backward(moved) {
		if m.Group != q.Group {
			continue
		}
		a.Moved = true
		if item, err := fsm.ItemOnDisk(filepath.Join(s.Dir, m.Folder, stateFile), q.Item.Position); err == nil {
			item = item[min(max(q.Item.From, 0), len(item)):]
			a.Item = item[:min(len(item), itemPart)]
			break
		}
	}
	return a
}
