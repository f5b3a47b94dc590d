package raftnode

// restEntries is how many entries behind its newest snapshot a group may rest with.
const restEntries = 16

// Rest is for a group that nobody has used for a while. A start reads, and gives to the machine, every
// entry behind the newest snapshot. With thousands of groups that would be most of what it does, so
// a snapshot is taken here, which is only a marker. Rest reports whether it tried to: not when there
// are only a few entries, or none that it has not tried before.
func (g *Group) Rest() (tried bool) {
	last := g.raft.LastIndex()
	behind := g.growth.rested.Load()
	if m := g.snapshots.current(); m != nil {
		behind = max(behind, m.Index)
	}
	if last < behind+restEntries || !g.enter() {
		return false
	}
	defer g.inflight.Done()
	g.growth.rested.Store(last) // entries of the elections alone need no snapshot, and get none
	if err := g.snapshotNow(); err != nil && g.ctx.Err() == nil {
		g.log.Debug("no snapshot was taken of a group that rests", "error", err)
	}
	return true
}
