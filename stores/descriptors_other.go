//go:build !unix

package stores

// DescriptorLimit returns a conservative default, since this system has no such limit to query.
func DescriptorLimit() uint64 { return fewDescriptors }
