package node

import "strings"

// metOldPeer ends a node that was started among nodes of 0.2.0 or earlier. Where most nodes are newer
// it continues, so that one stray machine does not stop the cluster. See natsbus/server/DESIGN.md.
func (n *Node) metOldPeer(err error) {
	newer := 0
	if n.serving.Load() {
		members, _ := n.directory.Nodes()
		for _, m := range members {
			if m.Up && !strings.HasPrefix(m.Version, "0.1.") && !strings.HasPrefix(m.Version, "0.2.") {
				newer++
			}
		}
		if newer > len(members)/2 {
			n.cfg.Logger.Error("stop or upgrade the older node, and then restart this one; until then, writes of its clients take one more hop", "error", err)
			return
		}
	}
	n.cfg.OnFatal(err)
}
