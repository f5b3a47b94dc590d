package cluster

import (
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// Voters is Members without the readers: the nodes that count for a majority.
func (d *Directory) Voters() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.votersLocked()
}

func (d *Directory) votersLocked() []string {
	members := d.disk.Plan.Recovery.left(d.membersLocked())
	if voters := slices.DeleteFunc(slices.Clone(members), d.isReaderLocked); len(voters) > 0 {
		return voters
	}
	return members // the cluster was just recovered from its readers
}

// Readers returns the server ids of the members that never vote.
func (d *Directory) Readers() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.roster.Readers()
}

func (d *Directory) isReaderLocked(serverID string) bool {
	return slices.Contains(d.roster.Readers(), serverID)
}

// voters is members without the readers.
func (h *Hello) voters() []string {
	if h.Roster != nil {
		return h.Roster.Voters()
	}
	return h.Plan.Members
}

// lagLocked returns the longest lag that any leader reports for the reader. A reader that hears from no voter
// may lack everything that was written since it last did.
func (d *Directory) lagLocked(reader string, self Hello) time.Duration {
	lag, alone, last := self.Lags[reader], d.isReaderLocked(self.ServerID), d.looked
	for _, id := range d.votersLocked() {
		s := d.seen[id]
		if s.up {
			lag, alone = max(lag, s.hello.Lags[reader]), false
		}
		if s.at.After(last) {
			last = s.at
		}
	}
	if alone && !last.IsZero() {
		return d.cfg.Now().Sub(last)
	}
	return lag
}

// makeReader turns a member into a reader, or returns the reason for refusing.
func makeReader(r *configsvc.Roster, name string, self Hello) *api.Error {
	if err := keepsAVoter(r, name, self); err != nil {
		return err
	}
	r.Level, r.Find(name).Reader = max(r.Level, configsvc.ReadersLevel), true
	return nil
}

// keepsAVoter returns an error if the cluster would have no voter without the named node.
func keepsAVoter(r *configsvc.Roster, name string, self Hello) *api.Error {
	for _, n := range r.Nodes {
		if n.Name != name && !n.Reader && !n.Leaving && !slices.Contains(self.Plan.Recovery.Lost, n.ServerID) {
			return nil
		}
	}
	return api.ErrBadRequest.With("without %s no node would vote; let another one in first, or give a reader a vote: "+
		"quorate cluster add NODE --voter", name)
}
