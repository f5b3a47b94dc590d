// Package e2e has the helpers that several packages of end-to-end tests share. Those packages are
// in the folders below. They test whole clusters from outside, as their users see them: over NATS,
// with signals, and with what is on their disks. Nodes are real processes, or simulated ones in
// virtual time. See docs/contributing/testing.md.
//
// This is a module of its own, so that the libraries of its tests stay out of the builds of users.
package e2e
