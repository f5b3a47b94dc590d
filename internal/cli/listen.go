package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// bindFailure matches the text of the error, which is all that the NATS server passes on.
var bindFailure = regexp.MustCompile(`listen tcp (\S+): bind: ([a-z' ]+)`)

// explainListen rewrites a bind error to name the flag with the failing address and to suggest a fix.
func (c *serverCmd) explainListen(err error) error {
	found := bindFailure.FindStringSubmatch(err.Error())
	if found == nil {
		return err
	}
	address, why := found[1], found[2]
	var flags []string
	for flag, value := range map[string]string{
		"--listen": c.Listen, "--cluster-listen": c.ClusterListen, "--raft-listen": c.RaftListen,
		"--http": c.HTTP, "--api-listen": c.APIListen, "--leaf-listen": c.LeafListen,
		"--websocket-listen": c.WebsocketListen,
	} {
		if strings.HasSuffix(value, address[strings.LastIndexByte(address, ':'):]) {
			// Compare only ports, since a host name has been resolved.
			flags = append(flags, flag)
		}
	}
	if len(flags) == 0 {
		return err
	}
	slices.Sort(flags)
	advice := "give an address of this machine, or 0.0.0.0 for all of them"
	switch {
	case why == syscall.EACCES.Error():
		advice = "choose a port above 1023"
	case why != syscall.EADDRINUSE.Error():
	case len(flags) > 1:
		advice = "give each of them a port of its own"
	default:
		advice = "stop the process that uses the port, or choose another one"
	}
	return fmt.Errorf("%s: cannot listen on %s: %s; %s", strings.Join(flags, " and "), address, why, advice)
}
