package continuous

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
)

// owner is what a process backs up. A restore follows the newest writer of a prefix, so a process must not write
// after one that has more.
type owner struct {
	bucket  bucket.Bucket
	writer  string
	cluster string
	stores  []string // patterns
}

func (p *Process) owner() owner {
	return owner{p.Bucket, p.log.writer, p.survey.Who.Cluster, archive.PatternsOf(&p.survey.Who)}
}

// mayFollow returns a Refusal if the objects of this process would hide the stores of another writer.
func (o owner) mayFollow(cluster string, stores []string) error {
	if cluster != o.cluster {
		return Refusal{fmt.Errorf("%s has the backup of cluster %s, and this is %s; give each cluster its own prefix, "+
			"also one that was restored from there", o.bucket, cluster, o.cluster)}
	}
	if !api.IncludesPatterns(o.stores, stores) {
		return Refusal{fmt.Errorf("%s has the backup of the stores %s, and this user may back up only %s; "+
			"give it those roles, or another prefix", o.bucket, strings.Join(stores, ","), strings.Join(o.stores, ","))}
	}
	return nil
}

// checkOthers applies mayFollow to the newest object of each other writer since the time.
func (o owner) checkOthers(ctx context.Context, log *archive.Log, since time.Time) error {
	seen := map[string]bool{o.writer: true}
	for _, e := range slices.Backward(log.Entries[len(log.UpTo(since)):]) {
		if seen[e.Writer] {
			continue
		}
		x, err := log.Index(ctx, e)
		if errors.As(err, new(*archive.Damage)) {
			continue
		} else if seen[e.Writer] = true; err == nil {
			err = o.mayFollow(x.Cluster, x.Stores)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
