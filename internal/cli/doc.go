// Package cli implements the commands of the program quorate.
//
// cli.go turns a subcommand into run(ctx) and its error into an exit code: 0 done, 1 refused or
// failed, 2 wrong usage. server.go and dev.go run nodes. What all others share:
//
//	values.go       what a text means, as a flag, a variable and a key of the file
//	ignored.go      keys of the file that a node does not have
//	common.go       the flags that say where the cluster is
//	dial.go         which cluster that is, and another node of it when the one that was named is dead
//	session.go      the connection, from the first request to the last word about an error
//	explain.go      errors of the cluster in the words of the command line
//	unquoted.go     a pattern of stores that the shell has expanded
//	completion.go   what a shell may complete
//	output.go       standard output, which may be full, closed or a terminal
//	hangup.go       what a closed terminal, and kill -HUP, do to a command
//	secrets.go      keys and tokens of users, which are made here and stay here
//
// recover.go works on the disk of a stopped node. The rest are clients, one noun each.
package cli
