// Package quoratetest runs real Quorate nodes in the process of a test. It needs no container and
// no installed program.
//
//	func Test…(t *testing.T) {
//		shop := quoratetest.Start(t, quoratetest.WithStores("shop")).Store("shop")
//		…
//	}
//
// [Start] runs one node. [StartCluster] runs several, which a test may kill and restart. Each test
// has its own ports and files, so tests may run in parallel. When the test ends, the nodes stop and
// their files are deleted. If the test has failed, the nodes' warnings are printed.
//
// With [WithUser] the cluster requires users, and [Cluster.As] returns a client for each.
//
// Nodes run on Linux and macOS. Import this package in tests only: it brings in the whole server,
// which package client does not.
package quoratetest
