package erasure

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

// maxFile is the size limit of a file of erasures. It has room for more than a million.
const maxFile = 256 << 20

// ReadFile returns the erasures in a file that holds the --json output of one or more runs of stream erased
// or stream erase. It rejects erasures of any other store.
func ReadFile(path string, stores ...string) (all []api.Erasure, _ error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := shell.OpenRecord(file, maxFile)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for in, first := json.NewDecoder(text), true; ; first = false {
		var one struct {
			Type, Store string
			Erasure     *api.Erasure
			Erasures    []api.Erasure
		}
		switch err := in.Decode(&one); {
		case err == io.EOF && !first:
			return all, nil
		case err != nil:
			return nil, fmt.Errorf("%s is not what quorate stream erased STORE --json prints: %w", path, err)
		case one.Type != api.TypeErased && one.Type != api.TypeErase:
			return nil, fmt.Errorf("%s is not what quorate stream erased STORE --json prints", path)
		case !slices.Contains(stores, one.Store):
			return nil, fmt.Errorf("%s has the erasures of store %s, and the backup is of %s",
				path, one.Store, stores[0])
		case one.Erasure != nil:
			all = append(all, *one.Erasure)
		}
		all = append(all, one.Erasures...)
	}
}

// CountStreams returns how many different streams the erasures are of.
func CountStreams(erasures []api.Erasure) int {
	streams := make(map[api.Digest]bool)
	for _, e := range erasures {
		streams[e.Hash] = true
	}
	return len(streams)
}

// PrintLeftOut prints how a restore has handled erasures. made is the time of the newest backup file.
func PrintLeftOut(w io.Writer, l *client.LeftOut, made time.Time) {
	if n := l.InBackup + l.Since; n > 0 {
		fmt.Fprintf(w, "The restore left out %s, %d of them erased since the backup.\n",
			english.Count(n, "erased stream"), l.Since)
	}
	if len(l.Unknown) > 0 {
		fmt.Fprintf(w, "Streams that were erased after %s may be back: %s.\n",
			made.Local().Format(toMinute), strings.Join(l.Unknown, "; "))
		fmt.Fprintln(w,
			"If you erased streams after this backup and did not list them with --erased, erase them again.")
	}
}
