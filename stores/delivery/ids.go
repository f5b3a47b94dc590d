package delivery

// The id that clients know a subscription by has the stored id in its low bits, and the cluster's count of recoveries
// above them. A recovery gives the positions of lost events to others, so a verdict with an earlier count settles
// nothing. The id stays exact in any JSON parser.
const storedIDBits = 40

// publicID returns the id that clients get for the subscription with the stored id.
func (x *dispatcher) publicID(stored uint64) uint64 {
	if x.recoveries == nil {
		return stored
	}
	return stored | uint64(x.recoveries())<<storedIDBits
}

// storedID is the inverse of publicID, for any count of recoveries.
func storedID(public uint64) uint64 { return public & (1<<storedIDBits - 1) }

// recoveriesIn returns the count of recoveries that a public id has.
func recoveriesIn(public uint64) uint64 { return public >> storedIDBits }
