package repotest

import "testing"

// inRoot runs the test in the repository's root. A change of directory in TestMain would be hidden
// from the test cache, which would then miss changed files.
func inRoot(t *testing.T) { t.Chdir("../../..") }
