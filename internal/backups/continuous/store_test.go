package continuous

import (
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
)

func TestOnlyAFullBackupThatDivergedIsRetriedAtOnce(t *testing.T) {
	for err, want := range map[error]int{fmt.Errorf("back up: %w", client.ErrBackupDiverged): 1, api.ErrTimeout: 0} {
		p := New(Config{FullEvery: 24 * time.Hour})
		p.queue(&store{Life: &archive.Life{Renew: true}, fullErr: err, fullTried: time.Now()})
		if got := len(p.tasks.full.waiting); got != want {
			t.Errorf("after %v, %d full backups wait", err, got)
		}
	}
}
