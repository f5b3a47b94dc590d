package api

import "strings"

// FinishUpgradeRequest turns on the features of the release that all nodes run. Afterwards the cluster
// cannot go back to the previous release. The reply is a MemberResponse.
type FinishUpgradeRequest struct {
	Plan bool `json:"plan,omitempty"` // report what would be done, and do nothing
}

// Upgrade describes an upgrade that is not finished. Until it is, the cluster writes nothing that the
// previous release cannot read, and refuses requests for new features with ErrFeature.
type Upgrade struct {
	Old  []string `json:"old,omitempty"`  // the nodes that run the previous release
	Down []string `json:"down,omitempty"` // the nodes that are down
}

// Ready reports whether the upgrade can be finished.
func (u *Upgrade) Ready() bool { return len(u.Old)+len(u.Down) == 0 }

// Advice returns the steps that finish the upgrade.
func (u *Upgrade) Advice() string {
	var steps []string
	if len(u.Old) > 0 {
		steps = append(steps, "upgrade "+strings.Join(u.Old, ", "))
	}
	if len(u.Down) > 0 {
		steps = append(steps, "start or remove "+strings.Join(u.Down, ", "))
	}
	return strings.Join(append(steps, "run quorate cluster upgrade finish"), ", then ")
}

// Text describes the upgrade for people.
func (u *Upgrade) Text() string {
	return "the upgrade is unfinished, so new features are off and the nodes can still go back; to finish it, " +
		u.Advice()
}
