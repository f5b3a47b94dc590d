// Package testcluster runs whole clusters for tests. Nodes are processes that can be killed,
// paused, wiped and restarted. They are real, or simulated if the test runs in virtual time;
// process.go and network.go hide the difference.
//
// A [Cluster] has the nodes; history.go and judge.go record what clients saw and check whether a
// correct store could have given those answers.
//
// The invariant: the package waits for conditions, never for time to pass, and everything that it
// starts ends with the test.
package testcluster
