// Package shell reads what people type, or keep in files, and words what they are told: lengths of
// time, sizes, paths, addresses, encodings and mistyped names. It knows no command and no cluster.
package shell
