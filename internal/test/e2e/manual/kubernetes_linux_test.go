package manual

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestKubernetes does what docs/operations/kubernetes.md says, while a program writes. The upgrade begins while the
// first pod is down. Under make soak, the first image contains the last release.
func TestKubernetes(t *testing.T) {
	const first, next = "registry.example/quorate:1", "registry.example/quorate:2"
	program := staticBinary(t)
	images := map[string]string{first: program, next: program}
	if os.Getenv("QUORATE_SOAK") != "" {
		images[first] = testcluster.Released(t, testcluster.LastRelease)
	}
	t.Parallel()
	k := &kubeOperator{kube: newKube(t, images), home: t.TempDir(), bin: filepath.Dir(program)}
	k.check(exec.Command("cp", "../../../../deploy/kubernetes.yaml", "../../../../deploy/rollout.sh", k.home).Run())

	k.do("export IMAGE=" + first)
	k.follow("install")
	formed := k.awaitMembers(3)
	if nc, err := nats.Connect(k.address(k.pods["quorate-0"], "nats"),
		nats.Timeout(testcluster.Patience)); !errors.Is(err, nats.ErrAuthorization) {
		nc.Close()
		t.Errorf("a client without a user: %v", err)
	}
	stopWriting := k.startWriting()

	k.endProcess(k.pods["quorate-0"])
	k.do("export IMAGE=" + next)
	k.follow("upgrade")
	for name, n := range k.awaitMembers(3) {
		if was := formed[name]; n.Version != api.Version || n.ServerID != was.ServerID || n.Raft == was.Raft {
			t.Errorf("the upgrade has made %+v of %+v; want this version, the same disk and another address", n, was)
		}
	}
	for _, p := range k.pods {
		if p.image != next {
			t.Errorf("%s still has the image %s", p.name, p.image)
		}
	}
	k.follow("replace")
	if k.awaitMembers(3)["quorate-2"].ServerID == formed["quorate-2"].ServerID {
		t.Error("quorate-2 still has its first disk")
	}
	k.follow("grow")
	for name, n := range k.awaitMembers(5) {
		if n.Zone != kubeZones[name] {
			t.Errorf("%s is in the zone %q, want %q", name, n.Zone, kubeZones[name])
		}
	}
	k.do("quorate cluster info | grep 'quorate-3 .*" + kubeZones["quorate-3"] + "'")
	k.follow("shrink")
	k.awaitMembers(3)
	k.checkEvents(stopWriting())
}

// staticBinary returns a program that runs without libraries, as the image's does.
func staticBinary(t *testing.T) string {
	if os.Getenv("CGO_ENABLED") == "0" { // as under make
		return testcluster.Binary(t)
	}
	program := filepath.Join(t.TempDir(), "quorate")
	build := testcluster.GoBuild("-o", program, "github.com/quorate/quorate/cmd/quorate")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return program
}

// kubeOperator types the commands of the page.
type kubeOperator struct {
	*kube
	home, bin string
	exports   string // the lines so far that set variables
	forwarded string // the pod to which 127.0.0.1 is forwarded
}

func (k *kubeOperator) follow(part string) {
	page, err := os.ReadFile("../../../../docs/operations/kubernetes.md")
	k.check(err)
	blocks := regexp.MustCompile("(?s)<!-- kubernetes: "+part+" -->\n```sh\n(.*?)\n```").
		FindAllStringSubmatch(string(page), -1)
	if len(blocks) == 0 {
		k.t.Fatalf("the page has no commands to %s", part)
	}
	for _, block := range blocks {
		for line := range strings.SplitSeq(block[1], "\n") {
			k.do(line)
		}
	}
}

func (k *kubeOperator) do(line string) {
	k.t.Log(time.Now().Format(time.StampMilli), line)
	if strings.HasPrefix(line, "export ") {
		k.exports += line + "\n"
	} else {
		k.shell(line)
	}
}

// shell runs a line in the network of the forwarded pod, or else in a network where nothing runs, and answers
// its calls of kubectl.
func (k *kubeOperator) shell(line string) {
	ctx, cancel := context.WithTimeout(k.t.Context(), 4*testcluster.Patience)
	defer cancel()
	calls, caller, err := os.Pipe()
	k.check(err)
	defer calls.Close()
	listener, answers, err := os.Pipe()
	k.check(err)
	defer answers.Close()
	standIns, err := filepath.Abs("testdata/bin")
	k.check(err)

	var out strings.Builder
	cmd := exec.CommandContext(ctx, "bash", "-euc", k.exports+line)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = k.home, &out, &out, testcluster.Patience
	cmd.Env = []string{"HOME=" + k.home, "PATH=" + k.bin + ":" + standIns + ":" + os.Getenv("PATH")}
	cmd.ExtraFiles = []*os.File{caller, listener}
	if p := k.pods[k.forwarded]; p != nil {
		k.check(p.host.Start(cmd))
	} else {
		k.check(k.hosts[0].Start(cmd))
	}
	k.check(errors.Join(caller.Close(), listener.Close()))
	for call := bufio.NewScanner(calls); call.Scan() && ctx.Err() == nil; {
		code := 0
		output, ok := k.kubectl(call.Text())
		if !ok {
			code = 1
		}
		fmt.Fprintln(answers, code, output) // fails only if the shell has ended
	}
	if err := cmd.Wait(); err != nil {
		k.t.Fatalf("%s: %v\n%s", line, err, &out)
	}
	k.t.Log(&out)
}

func (k *kubeOperator) kubectl(command string) (output string, ok bool) {
	var m []string
	is := func(pattern string) bool {
		m = regexp.MustCompile("^" + pattern + "$").FindStringSubmatch(command)
		return m != nil
	}
	switch {
	case is(`create secret generic (\S+) --from-file=(.+)`):
		k.secrets[m[1]] = map[string][]byte{}
		for file := range strings.SplitSeq(m[2], " --from-file=") {
			content, err := os.ReadFile(filepath.Join(k.home, file))
			k.check(err)
			k.secrets[m[1]][file] = content
		}
		return "", true
	case is(`apply -f (\S+)`):
		k.kubeManifest = readKubeManifest(k.t, filepath.Join(k.home, m[1]))
	case is(`wait statefulset/` + k.name + ` --for=jsonpath=\{(\S+)\}=(\d) --timeout=\w+`):
		return "", k.field(m[1]) == m[2]
	case is(`get statefulset/` + k.name + ` -o jsonpath=\{(\S+)\}`):
		return k.field(m[1]), true
	case is(`get pod/(\S+) -o jsonpath=\{.metadata.labels.controller-revision-hash\}`):
		return k.pods[m[1]].image, true
	case is(`get pod/(\S+) -o jsonpath=\{.status.containerStatuses\[\?\(@.name=="quorate"\)\].started\}`):
		return strconv.FormatBool(k.pods[m[1]].cmd.ProcessState == nil), true
	case is(`config view --minify -o jsonpath=\{.clusters\[0\].cluster.server\}`):
		return "https://kubernetes.example:6443", true
	case is(`exec (\S+) -- /quorate (.+)`):
		return "", k.exec(k.pods[m[1]], strings.Fields(m[2])...)
	case is(`create --raw /api/v1/namespaces/default/pods/(\S+)/eviction -f - (.+)`):
		var eviction struct {
			APIVersion, Kind string
			Metadata         kubeMetadata
		}
		k.check(json.Unmarshal([]byte(m[2]), &eviction))
		if eviction.APIVersion != "policy/v1" || eviction.Kind != "Eviction" || eviction.Metadata.Name != m[1] {
			k.t.Fatalf("Kubernetes refuses kubectl %s", command)
		}
		return "", k.evict(k.pods[m[1]])
	case is(`port-forward pod/(\S+) ` + strconv.Itoa(k.port("nats"))):
		k.forwarded = m[1]
	case is(`set image statefulset/` + k.name + ` ` + k.container().Name + `=(\S+)`):
		k.container().Image = m[1]
	case is(`scale statefulset/` + k.name + ` --replicas=(\d)`):
		k.set.Replicas, _ = strconv.Atoi(m[1])
	case is(`delete pod (\S+)`):
		k.stop(m[1])
	case is(`delete pvc (.+?)( --wait=false)?`):
		for claim := range strings.FieldsSeq(m[1]) {
			k.deleteClaim(claim)
		}
	default:
		k.t.Fatalf("the test does not know kubectl %s", command)
	}
	k.converge()
	return "", true
}

// field returns a field of the StatefulSet. The image stands for the revision of its template.
func (k *kubeOperator) field(path string) string {
	switch path {
	case ".metadata.namespace":
		return "default"
	case ".metadata.generation", ".status.observedGeneration", ".status.updateRevision":
		return k.container().Image
	case ".status.readyReplicas":
		return strconv.Itoa(len(k.pods) - k.unready(nil))
	case ".status.availableReplicas":
		k.awaitReady() // the page runs this command only to wait for all pods
		fallthrough
	case ".spec.replicas":
		return strconv.Itoa(k.set.Replicas)
	}
	k.t.Fatalf("the test does not know the field %s", path)
	return ""
}

func (k *kubeOperator) connect(pod, user string) *client.Client {
	var nc *nats.Conn
	testcluster.Eventually(k.t, user+" connects to "+pod, func() (err error) {
		nc, err = nats.Connect(k.address(k.pods[pod], "nats"),
			nats.UserCredentials(filepath.Join(k.home, user+".creds")), nats.MaxReconnects(-1),
			nats.IgnoreAuthErrorAbort())
		return err
	})
	k.t.Cleanup(nc.Close)
	return client.New(nc)
}

// awaitMembers waits until the cluster has the given number of members, each up at the address of its pod.
func (k *kubeOperator) awaitMembers(want int) (members map[string]api.NodeInfo) {
	admin := k.connect("quorate-0", "admin")
	testcluster.Eventually(k.t, fmt.Sprintf("%d members are up", want), func() error {
		ctx, cancel := context.WithTimeout(k.t.Context(), testcluster.Patience)
		defer cancel()
		info, err := admin.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		members = map[string]api.NodeInfo{}
		for _, n := range info.Nodes {
			if p := k.pods[n.Name]; p == nil || !n.Up || n.Raft != k.address(p, "raft") {
				return fmt.Errorf("one is %+v", n)
			}
			members[n.Name] = n
		}
		if len(members) != want {
			return fmt.Errorf("%d are", len(members))
		}
		return nil
	})
	return members
}

// startWriting appends as the user shop, who is given one pod's address and has to learn the later
// ones. stop waits for one more append, and returns how many there were.
func (k *kubeOperator) startWriting() (stop func() int64) {
	orders := k.connect("quorate-0", "shop").Store("orders")
	writing, end := context.WithCancel(k.t.Context())
	var wg sync.WaitGroup
	var written int64
	wg.Go(func() {
		for range time.Tick(e2e.TrafficPause) {
			last := writing.Err() != nil
			ctx, cancel := context.WithTimeout(k.t.Context(), testcluster.Patience)
			_, err := orders.Append(ctx, "counted", []api.NewEvent{{Type: "Counted"}}, written-1)
			cancel()
			if err != nil {
				k.t.Errorf("append %d: %v", written, err)
				return
			}
			written++
			if last {
				return
			}
		}
	})
	k.t.Cleanup(wg.Wait)
	return func() int64 {
		end()
		wg.Wait()
		return written
	}
}

// checkEvents reads the store at each pod.
func (k *kubeOperator) checkEvents(want int64) {
	ctx, cancel := context.WithTimeout(k.t.Context(), testcluster.Patience)
	defer cancel()
	for name := range k.pods {
		var got int64
		for _, err := range k.connect(name, "shop").Store("orders").ReadAll(ctx, client.ReadOptions{}) {
			k.check(err)
			got++
		}
		if got != want {
			k.t.Errorf("%s has %d events, and %d were acknowledged", name, got, want)
		}
	}
}
