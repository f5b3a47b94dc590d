// Package cli implements the commands of the program quorate.
//
// cli.go runs a subcommand and turns its error into an exit code: 0 done, 1 refused or failed, 2
// wrong usage. server.go and dev.go run nodes. The other commands share these files:
//
//	values.go       parsing of values in flags, variables and the settings file
//	ignored.go      keys of the settings file that a node ignores
//	common.go       the connection flags
//	dial.go         connecting, with fallback to another node if the named one is down
//	session.go      the connection, which stays open until any error has been explained
//	explain.go      rewording of the cluster's errors for the command line
//	unquoted.go     a pattern of stores that the shell has expanded
//	completion.go   shell completion
//	output.go       standard output, which may be full, closed or a terminal
//	hangup.go       what a closed terminal, and kill -HUP, do to a command
//	secrets.go      keys and tokens of users, which are generated locally and stay local
//
// recover.go works on the disk of a stopped node. The remaining files are client commands, one file
// for each noun.
package cli
