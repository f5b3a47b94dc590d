//go:build !unix

package stores

// DescriptorLimit returns little: the system has no such limit to ask for.
func DescriptorLimit() uint64 { return fewDescriptors }
