package manual

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestDocker builds the image and runs the compose file: three containers form a cluster, one is killed, and
// the others continue.
func TestDocker(t *testing.T) {
	e2e.Soak(t)
	t.Parallel()
	root, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("docker", "version", "--format", "{{.Server.Version}}").CombinedOutput(); err != nil {
		t.Skipf("NOT RUN: there is no Docker engine here: %v %s", err, out)
	}
	compose := []string{"docker", "compose"}
	if exec.Command("docker", "compose", "version").Run() != nil {
		if exec.Command("docker-compose", "version").Run() != nil {
			t.Skip("NOT RUN: there is neither docker compose nor docker-compose")
		}
		compose = []string{"docker-compose"}
	}
	project := fmt.Sprintf("quoratetest%d", os.Getpid())
	image := project + ":test"
	var env []string
	run := func(limit time.Duration, args ...string) (string, error) {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Dir = root
		cmd.Env = append(os.Environ(), env...)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	must := func(args ...string) string {
		t.Helper()
		out, err := run(3*time.Minute, args...)
		if err != nil {
			t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return out
	}
	must("docker/build.sh", image)
	t.Cleanup(func() { run(time.Minute, "docker", "rmi", "-f", image) })
	if user := strings.TrimSpace(must("docker", "inspect", "--format", "{{.Config.User}}", image)); user == "" ||
		strings.HasPrefix(user, "0") || user == "root" {
		t.Errorf("the image runs as %q", user)
	}
	ports := testcluster.FreePorts(t, 9)
	env = []string{"QUORATE_IMAGE=" + image}
	for i, p := range ports[:3] {
		env = append(env, fmt.Sprintf("QUORATE_PORT_%d=%d", i+1, p), fmt.Sprintf("QUORATE_PAGE_PORT_%d=%d",
			i+1, ports[3+i]), fmt.Sprintf("QUORATE_API_PORT_%d=%d", i+1, ports[6+i]))
	}
	up := append(compose, "-p", project, "-f", "docker/compose.yaml")
	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := run(time.Minute, append(up, "logs", "--tail", "40")...)
			t.Log(logs)
		}
		run(2*time.Minute, append(up, "down", "-v", "-t", "1")...)
	})
	if out, err := run(3*time.Minute, append(up, "up", "-d")...); err != nil {
		t.Fatalf("compose up: %v\n%s", err, out)
	}
	containers := strings.Fields(must(append(up, "ps", "-q")...))
	if len(containers) != 3 {
		t.Fatalf("%d containers", len(containers))
	}
	for _, id := range containers {
		testcluster.Eventually(t, "the container's health check says healthy", func() error {
			if state := strings.TrimSpace(must("docker", "inspect",
				"--format", "{{.State.Health.Status}}", id)); state != "healthy" {
				return fmt.Errorf("it says %s", state)
			}
			return nil
		})
	}
	var urls []string
	for _, p := range ports[:3] {
		urls = append(urls, fmt.Sprintf("nats://127.0.0.1:%d", p))
	}
	nc, err := nats.Connect(strings.Join(urls, ","), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond),
		nats.IgnoreDiscoveredServers())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	put, failed := e2e.Request[api.ConfigPutResponse](t, nc, "es.config.write.put.orders", "")
	if failed != nil {
		t.Fatal(failed)
	}
	if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.s",
		`{"events":[{"id":"e1","type":"A"}]}`); failed != nil {
		t.Fatal(failed)
	}
	one, err := nats.Connect(urls[0])
	if err != nil {
		t.Fatal(err)
	}
	defer one.Close()
	testcluster.Eventually(t, "clients are told where they reach the others", func() error {
		if told := one.DiscoveredServers(); !slices.Equal(slices.Sorted(slices.Values(told)),
			slices.Sorted(slices.Values(urls[1:]))) {
			return fmt.Errorf("they are told %v, want %v", told, urls[1:])
		}
		return nil
	})
	if res, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/metrics", ports[3])); err != nil ||
		res.StatusCode != http.StatusOK {
		t.Errorf("metrics: %v, %v", res, err)
	} else {
		res.Body.Close()
	}
	e2e.CallerAt(t, &testcluster.Node{API: fmt.Sprint("http://127.0.0.1:", ports[8])}).
		Gets(200, "orders.read.all", "", `"e1"`)
	// The health check must ignore the proxy, at whose address nothing listens.
	must("docker", "exec", "-e", "HTTP_PROXY=http://127.0.0.1:1", containers[0], "/quorate", "health")
	must("bash", "-o", "pipefail",
		"-c", fmt.Sprintf("docker exec %s /quorate backup orders - | docker exec -i %[1]s /quorate restore copy -",
			containers[0]))
	must(append(up, "kill", "-s", "SIGKILL", put.Leader)...)
	testcluster.Eventually(t, "another container leads", func() error {
		m, err := nc.Request("es.orders.write.append.s", []byte(`{"events":[{"id":"e2","type":"B"}]}`), 3*time.Second)
		if err != nil {
			return err
		}
		if code := m.Header.Get(api.HeaderErrorCode); code != "" {
			return fmt.Errorf("%s", m.Data)
		}
		return nil
	})
	read, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.stream.s", "")
	if failed != nil || len(read.Events) != 2 {
		t.Errorf("read: %v %+v", failed, read)
	}
}
