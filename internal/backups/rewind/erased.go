package rewind

import (
	"maps"

	"github.com/quorate/quorate/api"
)

// dropErased forgets the streams that the later file lists as erased. They cannot be restored at any point: a
// restore erases them regardless of their keys.
func (r *rewinder) dropErased() error {
	erasures, err := r.after.Erasures()
	erased := make(map[api.Digest]bool, len(erasures))
	for _, e := range erasures {
		erased[e.Hash] = true
	}
	maps.DeleteFunc(r.streams, func(name string, _ *stream) bool { return erased[api.StreamHash(name)] })
	return err
}
