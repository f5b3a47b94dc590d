package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// operator deals with lost disks in the way that the product's messages advise.
type operator struct {
	*sleepers
	lost      []string
	forgets   *testcluster.Node // this node is surveyed, but neither recovered nor started
	recovered string            // the plan of the recovery, if there was one
}

// lose kills the nodes at the same moment, permanently.
func (s *sleepers) lose(names ...string) *operator {
	for _, name := range names {
		s.Node(name).Kill()
	}
	s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n *testcluster.Node) bool {
		return slices.Contains(names, n.Name)
	})
	s.Cl = s.Client()
	return &operator{sleepers: s, lost: names}
}

// remove asks once to give up a lost disk.
func (o *operator) remove(node string, r api.MemberRequest) (*api.MemberResponse, error) {
	r.Lost = true
	return o.Cl.ChangeMember(e2e.Patiently(o.T), "remove", node, r)
}

// removeAll removes the lost nodes. It accepts a loss only if the refusal names no command that would save
// any data, and returns the stores that it has given up.
func (o *operator) removeAll() (givenUp []string) {
	o.T.Helper()
	for _, node := range o.lost {
		_, err := o.remove(node, api.MemberRequest{})
		if errors.Is(err, api.ErrBadRequest) && strings.Contains(err.Error(), "quorate recover") && o.recovered == "" {
			o.recover()
			_, err = o.remove(node, api.MemberRequest{})
		}
		if errors.Is(err, api.ErrBadRequest) {
			o.T.Log(err)
			var res *api.MemberResponse
			res, err = o.remove(node, api.MemberRequest{AcceptLoss: true})
			o.Must(res, err)
			givenUp = append(givenUp, res.Ended...)
		}
		o.Must(nil, err)
	}
	return givenUp
}

// recover follows docs/operations/recovering.md.
func (o *operator) recover(flags ...string) {
	o.T.Helper()
	args := append([]string{"recover", "--accept-loss"}, flags...)
	if len(o.lost) > 0 {
		args = append(args, "--lost", strings.Join(o.lost, ","))
	}
	for _, n := range o.Running() {
		n.Stop()
	}
	for _, n := range o.Nodes {
		file := filepath.Join(o.T.TempDir(), n.Name+".json")
		o.Must(nil, os.WriteFile(file, []byte(o.command("recover", "--data", n.Data, "--survey")), 0o600))
		args = append(args, "--survey", file)
	}
	nodes := slices.DeleteFunc(slices.Clone(o.Nodes), func(n *testcluster.Node) bool { return n == o.forgets })
	for _, n := range nodes {
		o.recovered += o.command(append(args, "--data", n.Data)...)
	}
	for _, n := range nodes {
		n.Start()
	}
	o.WaitReady()
	o.Cl = client.New(o.Nodes[0].Connect())
}

// command runs a command that has to succeed, and returns its output.
func (s *sleepers) command(args ...string) string {
	s.T.Helper()
	stdout, stderr, code := s.Run(s.T, "", args...)
	if code != 0 {
		s.T.Fatalf("%v: exit code %d\n%s%s", args, code, stdout, stderr)
	}
	return stdout
}
