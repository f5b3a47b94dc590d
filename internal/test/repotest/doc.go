// Package repotest has the tests that hold the repository together. It has no code.
//
//	imports_test.go    which package may import which
//	subjects_test.go   subjects.md agrees with the code
//	roles_test.go      so does the manual's table of roles
//	documents_test.go  no name or link leads nowhere
//	promises_test.go   CI runs a test for every promise
//	notice_test.go     NOTICE lists what the program is made of
package repotest
