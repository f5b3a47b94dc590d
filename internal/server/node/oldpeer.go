package node

// metOldPeer ends a node that was started among nodes of a release before the previous one. If the cluster's
// upgrade is finished, or most members are newer, the node continues, so that one stray machine cannot stop
// the cluster. See natsbus/server/DESIGN.md.
func (n *Node) metOldPeer(err error) {
	if !n.identity.IsUpgraded() && !n.servesWithMajority() {
		n.cfg.OnFatal(err)
		return
	}
	n.cfg.Logger.Error("an older node is refused; stop or upgrade it", "error", err)
}

// servesWithMajority reports whether this node serves requests, and most members are up. A member that is
// too old counts as down.
func (n *Node) servesWithMajority() bool {
	if !n.serving.Load() {
		return false
	}
	members, _ := n.directory.Nodes()
	up := 0
	for _, m := range members {
		if m.Up {
			up++
		}
	}
	return up > len(members)/2
}

// refused closes the Raft connections of a node that is too old. It may have connected before its hello arrived.
func (n *Node) refused(serverID string, why error, first bool) {
	n.raft.Disconnect(serverID)
	if first {
		go n.metOldPeer(why)
	}
}

// markUpgraded keeps the previous release from starting on this disk once the cluster's upgrade is finished.
func (n *Node) markUpgraded() {
	if !n.directory.IsUpgraded() {
		return
	}
	if err := n.identity.MarkUpgraded(); err != nil {
		n.cfg.Logger.Error("the end of the upgrade cannot be recorded in the data directory", "error", err)
	}
}
