package manual

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
)

// rolloutKubectl is a fake kubectl for three pods. Each pod is a file with one word: "down", "unready" or
// "ready" with the old template, or "new". Without $REAL_KUBECTL, the disruption budget refuses every
// eviction while another pod is not ready.
const rolloutKubectl = `#!/bin/sh
cd "$HOME"
pod=$(echo "$*" | grep -o 'quorate-[0-9]' | head -1)
is() { grep -qxE "$1" "$pod"; }
ready=$(cat quorate-? | grep -cxE 'ready|new')
[ "$ready" -ge 2 ] || ready=0
case $* in
  *'/quorate version') ! is down ;;
  *'exec '*) is 'ready|new' && [ "$ready" != 0 ] ;;
  *'delete pod'*) is down || touch deleted-a-running-pod; echo new >"$pod" ;;
  *.metadata.namespace*) printf default ;;
  *eneration*) printf 2 ;;
  *.updateRevision*) printf new ;;
  *.spec.replicas*) printf 3 ;;
  *.availableReplicas*) printf %s "$ready" ;;
  *.readyReplicas*) [ "$ready" = 0 ] || printf %s "$ready" ;;
  *controller-revision-hash*) if is new; then printf new; else printf old; fi ;;
  *.started*) [ ! -e unreachable ] || exit 1; if is down || [ -e probing ]; then printf false; else printf true; fi ;;
  *) [ -z "$REAL_KUBECTL" ] || exec "$REAL_KUBECTL" "$@"
    [ -n "$pod" ] && [ "$(grep -lxE 'ready|new' quorate-? | grep -cv "$pod")" = 2 ] && echo new >"$pod" ;;
esac
`

// rolloutSleep replaces sleep. It returns immediately, and ends a script that makes no progress.
const rolloutSleep = `#!/bin/sh
echo >>"$HOME/pauses"
[ "$(wc -l <"$HOME/pauses")" -lt 5 ] || exit 99
`

const stillWaiting = 99 // the exit code of rolloutSleep

// A rollout is a run of deploy/rollout.sh against stand-ins.
type rollout struct {
	*testing.T
	dir string
	env []string
}

func newRollout(t *testing.T, pods string) *rollout {
	r := &rollout{T: t, dir: t.TempDir()}
	r.env = []string{"HOME=" + r.dir, "PATH=" + r.dir + ":" + os.Getenv("PATH")}
	for name, script := range map[string]string{"kubectl": rolloutKubectl, "sleep": rolloutSleep} {
		// Copy with another program: a file that this process writes can be busy while another test forks.
		e2e.Run(t, "install", "-m", "755", r.write(name+".sh", script), filepath.Join(r.dir, name))
	}
	for i, state := range strings.Fields(pods) {
		r.write(fmt.Sprint("quorate-", i), state+"\n")
	}
	return r
}

func (r *rollout) write(name, text string) (path string) {
	path = filepath.Join(r.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		r.Error(err)
	}
	return path
}

// ends runs the script, and checks its exit code and the pods that it leaves.
func (r *rollout) ends(code int, pods string, options ...string) {
	r.Helper()
	cmd := exec.CommandContext(r.Context(), "sh", append([]string{"../../../../deploy/rollout.sh"}, options...)...)
	cmd.Env = r.env
	out, err := cmd.CombinedOutput()
	var got []string
	for i := range 3 {
		// If the read fails, so does the comparison.
		state, _ := os.ReadFile(filepath.Join(r.dir, fmt.Sprint("quorate-", i)))
		got = append(got, strings.TrimSpace(string(state)))
	}
	if cmd.ProcessState.ExitCode() != code || strings.Join(got, " ") != pods {
		r.Errorf("the script ends with %v and the pods %v, want exit code %d and %s:\n%s", err, got, code, pods, out)
	}
	if _, err := os.Stat(filepath.Join(r.dir, "deleted-a-running-pod")); err == nil {
		r.Errorf("the script has deleted a running pod, regardless of the budget:\n%s", out)
	}
}

func TestRolloutWithPodsThatAreDown(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		before, after string
		code          int
	}{
		{"ready ready ready", "new new new", 0},
		{"down ready ready", "new new new", 0},
		{"down unready down", "new new new", 0},
		{"unready unready down", "unready unready new", stillWaiting},
		{"down down down", "new new new", 0},
		{"new down down", "new new new", 0},
		{"unready unready unready", "unready unready unready", 1},
	} {
		t.Run(row.before, func(t *testing.T) { newRollout(t, row.before).ends(row.code, row.after) })
	}
	t.Run("a pod whose state is unknown stays", func(t *testing.T) {
		r := newRollout(t, "down down down")
		r.write("unreachable", "")
		r.ends(1, "down down down")
	})
	t.Run("a running pod that is probed anew stays", func(t *testing.T) {
		r := newRollout(t, "unready ready ready")
		r.write("probing", "")
		r.ends(0, "new new new")
	})
}

// A gateway such as Rancher chooses the cluster by the path of the server's URL.
func TestRolloutBehindAGateway(t *testing.T) {
	e2e.Needs(t, "kubectl")
	t.Parallel()
	kubectl, _ := exec.LookPath("kubectl") // cannot fail: Needs has found kubectl
	for options, path := range map[string]string{
		"":                   "/clusters/one",
		"--context plain":    "",
		"--cluster two":      "/clusters/two",
		"--cluster=two":      "/clusters/two",
		"--server=URL/three": "/three",
		"-s URL/three":       "/three",
	} {
		t.Run(options, func(t *testing.T) {
			r := newRollout(t, "ready ready ready")
			eviction := regexp.MustCompile("^" + path + `/api/v1/namespaces/default/pods/(quorate-\d)/eviction$`)
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
				if pod := eviction.FindStringSubmatch(request.URL.Path); pod != nil {
					r.write(pod[1], "new\n")
					return
				}
				if request.Method != http.MethodGet {
					t.Errorf("another cluster gets %s %s", request.Method, request.URL)
				}
				http.NotFound(w, request)
			}))
			defer gateway.Close()
			config := r.write("config", strings.ReplaceAll(`{"apiVersion": "v1", "kind": "Config",
				"current-context": "one",
				"contexts": [{"name": "one", "context": {"cluster": "one"}},
					{"name": "plain", "context": {"cluster": "plain"}}],
				"clusters": [{"name": "plain", "cluster": {"server": "URL"}},
					{"name": "one", "cluster": {"server": "URL/clusters/one"}},
					{"name": "two", "cluster": {"server": "URL/clusters/two/"}}]}`, "URL", gateway.URL))
			r.env = append(r.env, "KUBECONFIG="+config, "REAL_KUBECTL="+kubectl)
			r.ends(0, "new new new", strings.Fields(strings.ReplaceAll(options, "URL", gateway.URL))...)
		})
	}
}
