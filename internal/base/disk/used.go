package disk

// Used returns how full a disk is, in per cent, from what Space has returned; 0 if that is not known.
func Used(free, total uint64) float64 {
	if total == 0 {
		return 0
	}
	return 100 * (1 - float64(free)/float64(total))
}
