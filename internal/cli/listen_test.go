package cli

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
)

// A node that cannot listen on an address names the flag that set it, whichever listener has failed.
func TestAnAddressThatCannotBeListenedOn(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	flags := []string{"--listen", "--cluster-listen", "--raft-listen", "--http", "--api-listen"}
	for _, bad := range flags {
		for address, advice := range map[string]string{
			taken.Addr().String(): "stop the process", "192.0.2.1:4711": "an address of this machine",
		} {
			args := []string{"server", "--data", t.TempDir(), "--insecure", "--log-level", "error"}
			for _, flag := range flags {
				value := "127.0.0.1:0"
				if flag == bad {
					value = address
				}
				args = append(args, flag, value)
			}
			var errs bytes.Buffer
			code := run(&env{ctx: t.Context(), stdout: io.Discard, stderr: &errs}, args)
			if said := errs.String(); code != exitRefused ||
				!strings.Contains(said, "quorate: "+bad+": cannot listen on "+address) ||
				!strings.Contains(said, advice) {
				t.Errorf("%s %s: exit code %d, %s", bad, address, code, said)
			}
		}
	}
}
