package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// devPorts are the first node's ports. Each further node adds 1 to them.
var devPorts = []int{4222, 6222, 7222, 8222}

// devAPIPort is not in devPorts, so that a conflict on this port does not shift the NATS ports that clients
// expect.
const devAPIPort = 5222

// portStep is the distance between the offsets that are tried. A cluster with more nodes occupies two steps.
const portStep = 10

// choosePorts finds free ports, since the user may already be running NATS. An offset that the user gave is
// never changed: if its ports are busy, that is an error.
func (c *devCmd) choosePorts(e *env) error {
	taken := c.busyPort(c.PortOffset, devPorts...)
	if taken == 0 {
		return nil
	}
	free := c.PortOffset + portStep
	for c.busyPort(free, devPorts...) != 0 {
		free += portStep
		if free > 50_000 {
			return fmt.Errorf("port %d is in use, and there are no free ones", taken)
		}
	}
	if c.PortOffset != 0 {
		return fmt.Errorf("port %d is in use; --port-offset %d is free", taken, free)
	}
	c.PortOffset = free
	fmt.Fprintf(e.stderr, "quorate: port %d is in use, so all ports are %d higher; --port-offset chooses others\n",
		taken, free)
	return nil
}

// chooseAPIPort returns what stands for devAPIPort, after choosePorts: the first port from which those of all nodes
// are free.
func (c *devCmd) chooseAPIPort(e *env) (int, error) {
	taken := c.busyPort(c.PortOffset, devAPIPort)
	for port := devAPIPort; port+c.Nodes < devPorts[1]; port += portStep {
		if c.busyPort(c.PortOffset, port) != 0 {
			continue
		}
		if taken != 0 {
			fmt.Fprintf(e.stderr, "quorate: port %d is in use, so the HTTP API begins at port %d\n",
				taken, port+c.PortOffset)
		}
		return port, nil
	}
	return 0, fmt.Errorf("port %d is in use, and there are no free ones; --port-offset chooses others", taken)
}

// busyPort returns a port that is in use, or 0. ports are those of the first node.
func (c *devCmd) busyPort(offset int, ports ...int) int {
	for _, first := range ports {
		for i := range c.Nodes {
			if port := first + offset + i; isBusy(fmt.Sprintf("127.0.0.1:%d", port)) {
				return port
			}
		}
	}
	return 0
}

func isBusy(address string) bool {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return true
	}
	l.Close()
	nc, err := net.Dial("tcp", address) // some systems allow listeners on both this address and the wildcard
	if err == nil {
		nc.Close()
	}
	return err == nil
}

const (
	devEnv     = "env"          // for a shell
	devContext = "context.json" // for the nats CLI
)

// writeDevEnv writes a shell script that points the CLIs at these nodes, and returns its name. A context
// selected in the nats CLI would add its credentials, so the script selects a context that has none.
func writeDevEnv(dir, urls, apis string) (string, error) {
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	context := filepath.Join(absolute, devContext)
	raw, err := json.Marshal(map[string]string{"description": "quorate dev", "url": urls})
	if err != nil {
		return "", err
	}
	text := fmt.Sprintf("export NATS_URL=%s\nexport NATS_CONTEXT=%s\nexport QUORATE_API=%s\nunset %s\n",
		urls, quoted(context), apis, strings.Join([]string{
			"QUORATE_SERVER", "QUORATE_CONTEXT", "QUORATE_CREDS", "QUORATE_USER", "QUORATE_PASSWORD", "QUORATE_TLSCA",
			"QUORATE_TLSCERT", "QUORATE_TLSKEY", "QUORATE_PREFIX", "QUORATE_SUBJECT_PREFIX",
			"NATS_CREDS", "NATS_NKEY", "NATS_JWT", "NATS_SEED", "NATS_USER", "NATS_PASSWORD", "NATS_TOKEN",
			"NATS_CA", "NATS_CERT", "NATS_KEY", "NATS_SOCKS_PROXY",
		}, " "))
	text += pathToProgram()
	file := filepath.Join(dir, devEnv)
	if !strings.ContainsRune(file, filepath.Separator) { // otherwise the shell would search PATH for the script
		file = "." + string(filepath.Separator) + file
	}
	return file, errors.Join(os.WriteFile(context, raw, 0o644), os.WriteFile(file, []byte(text), 0o644))
}

// pathToProgram returns a shell line that adds this program's folder to PATH if quorate is not found there,
// as after make run. The folder is appended, so that it hides no other command.
func pathToProgram() string {
	program, err := os.Executable()
	if err != nil {
		return ""
	}
	return fmt.Sprintf("command -v quorate >/dev/null || export PATH=\"$PATH\":%s\n", quoted(filepath.Dir(program)))
}

func removeDevEnv(dir string) {
	os.Remove(filepath.Join(dir, devEnv))
	os.Remove(filepath.Join(dir, devContext))
}

// quoted quotes text as a single shell word.
func quoted(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool {
		return r < 'A' && !strings.ContainsRune("0123456789/.-_,:", r) || strings.ContainsRune("[]\\^`{|}~", r)
	}) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
