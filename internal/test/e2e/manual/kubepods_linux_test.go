package manual

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// kube stands in for Kubernetes. Each pod is a process with a root directory and a network of its
// own, and with an address that no pod had before.
type kube struct {
	*kubeManifest
	t       *testing.T
	dir     string                       // holds images, the pods' roots, and volume claims that no pod uses
	hosts   []*testcluster.Host          // hosts that no pod has used yet
	images  map[string]string            // the path of each image's program
	secrets map[string]map[string][]byte // by name and key
	deleted map[string]bool              // volume claims that are deleted together with their pod
	pods    map[string]*kubePod
}

type kubePod struct {
	name, image, root string
	host              *testcluster.Host
	claims            map[string]string // where each volume claim is mounted
	cmd               *exec.Cmd
}

const kubeZoneLabel = "topology.kubernetes.io/zone"

// kubeZones has the zone label of each pod. quorate-4 lacks the label, as all pods do before Kubernetes 1.35,
// and the downward API then gives an empty value.
var kubeZones = map[string]string{
	"quorate-0": "eu-1a", "quorate-1": "eu-1b", "quorate-2": "eu-1c", "quorate-3": "eu-1a",
}

// newKube returns a kube that runs the given program for each image.
func newKube(t *testing.T, images map[string]string) *kube {
	k := &kube{
		t: t, dir: t.TempDir(), hosts: testcluster.NewNetwork(t, 9).Hosts, images: map[string]string{},
		secrets: map[string]map[string][]byte{}, deleted: map[string]bool{}, pods: map[string]*kubePod{},
	}
	for image, program := range images {
		k.images[image] = filepath.Join(k.dir, filepath.Base(image))
		// Copy with another program: a file that this process writes can be busy while another test forks.
		k.check(exec.Command("install", "-m", "755", program, k.images[image]).Run())
	}
	return k
}

func (k *kube) check(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k *kube) podName(i int) string { return fmt.Sprintf("%s-%d", k.name, i) }

// converge does what the StatefulSet controller does with the policy Parallel, up to Kubernetes
// 1.36. A rolling update goes down from the last pod, and looks neither at the pods below nor at
// the disruption budget.
func (k *kube) converge() {
	for len(k.pods) > k.set.Replicas {
		k.stop(k.podName(len(k.pods) - 1))
	}
	for i := range k.set.Replicas {
		if k.pods[k.podName(i)] == nil {
			k.start(k.podName(i))
		}
	}
	for i := k.set.Replicas - 1; i >= 0 && k.set.UpdateStrategy.Type != "OnDelete"; i-- {
		if p := k.pods[k.podName(i)]; p.image != k.container().Image {
			k.replace(p)
		}
		if !k.isReady(k.pods[k.podName(i)]) {
			return
		}
	}
}

// evict replaces the pod if the disruption budget allows that.
func (k *kube) evict(p *kubePod) bool {
	if 1+k.unready(p) > k.budget.MaxUnavailable {
		return false
	}
	k.replace(p)
	return true
}

// replace is a step of a rollout, which must leave the majority up.
func (k *kube) replace(p *kubePod) {
	if n := k.unready(p); n > 0 {
		k.t.Fatalf("the rollout takes %s while %d other pods are not ready", p.name, n)
	}
	k.stop(p.name)
	k.start(p.name)
}

func (k *kube) start(name string) {
	c, user := k.container(), k.set.Template.Spec.SecurityContext
	p := &kubePod{
		name: name, image: c.Image, host: k.hosts[0],
		root: filepath.Join(k.dir, k.hosts[0].IP), claims: map[string]string{},
	}
	k.hosts, k.pods[name] = k.hosts[1:], p
	k.makeRoot(p)
	k.publishNames()
	log, err := os.Create(p.root + ".log")
	k.check(err)
	defer log.Close()
	p.cmd = k.command(p)
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{
		Chroot:     p.root,
		Credential: &syscall.Credential{Uid: user.RunAsUser, Gid: user.RunAsGroup, Groups: []uint32{user.FSGroup}},
	}
	k.check(p.host.Start(p.cmd))
	k.t.Cleanup(func() {
		p.cmd.Process.Kill()
		p.cmd.Wait()
		if said, _ := os.ReadFile(log.Name()); k.t.Failed() {
			k.t.Logf("%s at %s:\n%s", name, p.host.IP, said[max(0, len(said)-4000):])
		}
	})
	// The node may not be ready yet: the first pod has no peers, and added pods wait to be admitted. The
	// startup and liveness probes must pass anyway.
	k.await(p, c.StartupProbe)
	k.await(p, c.LivenessProbe)
}

// makeRoot creates the file system that the pod sees. The pod's user can write only to the volumes.
func (k *kube) makeRoot(p *kubePod) {
	for _, dir := range []string{"", "/etc", "/dev", "/dev/fd"} {
		k.mkdir(p.root+dir, 0o755)
	}
	// A node that stops looks for its sockets among these file descriptors. A mounted /proc would outlive a
	// test that is killed.
	for fd := range 256 {
		k.check(os.WriteFile(fmt.Sprint(p.root, "/dev/fd/", fd), nil, 0o600))
	}
	k.check(os.Link(k.images[p.image], p.root+"/quorate"))
	for _, m := range k.container().VolumeMounts {
		k.mount(p, m.Name, p.root+m.MountPath)
	}
}

// command returns the image's entry point with the container's arguments and variables.
func (k *kube) command(p *kubePod) *exec.Cmd {
	cmd := &exec.Cmd{Path: "/quorate", Dir: "/", Args: []string{"/quorate"}}
	var references []string
	for _, v := range k.container().Env {
		known := v.Value != ""
		if field := v.ValueFrom.FieldRef; field != nil {
			v.Value, known = map[string]string{
				"metadata.name": p.name, "status.podIP": p.host.IP,
				"metadata.labels['" + kubeZoneLabel + "']": kubeZones[p.name],
			}[field.FieldPath]
		} else if secret := v.ValueFrom.SecretKeyRef; secret != nil {
			v.Value = string(k.secrets[secret.Name][secret.Key])
			known = v.Value != ""
		}
		if !known {
			k.t.Fatalf("the variable %s has no value", v.Name)
		}
		cmd.Env, references = append(cmd.Env, v.Name+"="+v.Value), append(references, "$("+v.Name+")", v.Value)
	}
	for _, arg := range k.container().Args {
		cmd.Args = append(cmd.Args, strings.NewReplacer(references...).Replace(arg))
	}
	return cmd
}

func (k *kube) mount(p *kubePod, volume, at string) {
	for _, template := range k.set.VolumeClaimTemplates {
		if template.Metadata.Name == volume {
			claim := volume + "-" + p.name
			p.claims[claim] = at
			if os.Rename(filepath.Join(k.dir, claim), at) != nil {
				k.mkdir(at, 0o775|os.ModeSetgid)
				k.mkdir(at+"/lost+found", 0o700)
			}
			return
		}
	}
	for _, v := range k.set.Template.Spec.Volumes {
		if v.Name == volume {
			k.mkdir(at, 0o775|os.ModeSetgid)
			for key, content := range k.secrets[v.Secret.SecretName] {
				k.write(at+"/"+key, content, v.Secret.DefaultMode)
			}
			return
		}
	}
	k.t.Fatalf("there is no volume %s", volume)
}

// mkdir creates a directory that belongs to root and to the group of the pod's volumes.
func (k *kube) mkdir(dir string, mode os.FileMode) {
	k.check(os.Mkdir(dir, 0o700))
	k.check(os.Chown(dir, 0, int(k.set.Template.Spec.SecurityContext.FSGroup)))
	k.check(os.Chmod(dir, mode))
}

func (k *kube) write(file string, content []byte, mode os.FileMode) {
	k.check(os.WriteFile(file+".new", content, 0o600))
	k.check(os.Chmod(file+".new", mode))
	k.check(os.Rename(file+".new", file))
}

// publishNames writes the pods' hosts file, which stands in for DNS. Go caches the file for 5 s, so names are
// stale for a while, as with DNS.
func (k *kube) publishNames() {
	var names []byte
	for _, p := range k.pods {
		names = fmt.Appendf(names, "%s %s.%s\n", p.host.IP, p.name, k.set.ServiceName)
	}
	for _, p := range k.pods {
		k.write(p.root+"/etc/hosts", names, 0o644)
	}
}

// endProcess leaves the pod in place but down, like a container that keeps crashing.
func (k *kube) endProcess(p *kubePod) {
	if p.cmd.ProcessState != nil {
		return
	}
	k.check(p.cmd.Process.Signal(syscall.SIGTERM))
	if err := p.cmd.Wait(); err != nil {
		k.t.Fatalf("%s stops: %v", p.name, err)
	}
}

// exec runs the image's program in the pod, and reports whether it succeeds.
func (k *kube) exec(p *kubePod, args ...string) bool {
	cmd := k.command(p)
	cmd.Args, cmd.SysProcAttr = append(cmd.Args[:1], args...), &syscall.SysProcAttr{Chroot: p.root}
	return p.cmd.ProcessState == nil && p.host.Start(cmd) == nil && cmd.Wait() == nil
}

func (k *kube) stop(name string) {
	p := k.pods[name]
	k.endProcess(p)
	delete(k.pods, name)
	for claim, at := range p.claims {
		if !k.deleted[claim] {
			k.check(os.Rename(at, filepath.Join(k.dir, claim)))
		}
		delete(k.deleted, claim)
	}
}

func (k *kube) deleteClaim(claim string) {
	for _, p := range k.pods {
		if p.claims[claim] != "" {
			k.deleted[claim] = true
			return
		}
	}
	_, err := os.Stat(filepath.Join(k.dir, claim))
	k.check(err)
	k.check(os.RemoveAll(filepath.Join(k.dir, claim)))
}

func (k *kube) address(p *kubePod, port string) string {
	return fmt.Sprintf("%s:%d", p.host.IP, k.port(port))
}

func (k *kube) isReady(p *kubePod) bool { return k.probe(p, k.container().ReadinessProbe) == nil }

// unready counts the pods that are not ready, leaving one out.
func (k *kube) unready(except *kubePod) (n int) {
	for _, p := range k.pods {
		if p != except && !k.isReady(p) {
			n++
		}
	}
	return n
}

func (k *kube) awaitReady() {
	for _, p := range k.pods {
		k.await(p, k.container().ReadinessProbe)
	}
}

func (k *kube) await(p *kubePod, probe kubeProbe) {
	testcluster.Eventually(k.t, p.name+" passes "+probe.HTTPGet.Path, func() error { return k.probe(p, probe) })
}

func (k *kube) probe(p *kubePod, probe kubeProbe) error {
	return passes("http://" + k.address(p, probe.HTTPGet.Port) + probe.HTTPGet.Path)
}

// passes returns an error unless the URL answers 200.
func passes(url string) error {
	direct := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testcluster.Patience}
	res, err := direct.Get(url)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("it says %s", res.Status)
	}
	return nil
}
