// Package shell parses what people type or keep in files, and formats text for them: durations,
// sizes, paths, addresses, encodings and mistyped names. It knows nothing of commands or the
// cluster.
package shell
