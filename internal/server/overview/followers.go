package overview

import (
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
)

// silentFollowers finds the followers of patterns that have stopped reporting. Each is one problem, however
// many stores it follows. The problem is not marked exact, so that followers can report after an outage.
func (s *Situation) silentFollowers(add adder) {
	named := map[string]int{}
	for _, f := range s.Watched.Followers {
		named[f.Name]++
	}
	for _, f := range s.Watched.Followers {
		if s.Now.Sub(f.Seen).Seconds() < s.Limits[api.AlertFollower] {
			continue
		}
		subject, retire := "follower "+f.Name, "quorate follower delete "+f.Name
		if named[f.Name] > 1 {
			subject, retire = subject+" "+f.ID, retire+" --id "+f.ID
		}
		text := fmt.Sprintf("%s, which follows %s, has not reported since %s UTC, so it gets neither events nor "+
			"erasures: start it. If it is out of use, retire it:", f.Name, f.Stores, f.Seen.UTC().Format(time.DateTime))
		p := add(api.AlertFollower, subject, nil, text, retire)
		p.Since, p.lasts = f.Seen, sureAfter
	}
}
