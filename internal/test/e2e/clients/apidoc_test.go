package clients

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestTheHTTPPage(t *testing.T)   { pastePage(t, "guides/http.md") }
func TestTheTokensPage(t *testing.T) { pastePage(t, "guides/tokens.md") }

// pastePage pastes the commands of a page into a shell, and expects the output that the page shows. In that
// output, … stands for any text.
func pastePage(t *testing.T, name string) {
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("NOT RUN: there is no curl; make e2e installs it, as root on Debian")
	}
	page, err := os.ReadFile("../../../../docs/" + name)
	dir := t.TempDir()
	e2e.Succeeds(t)(nil, err)
	e2e.Succeeds(t)(nil, os.Symlink(testcluster.Binary(t), filepath.Join(dir, "quorate")))
	c := testcluster.New(t, 3)
	urls := c.ServeAPI()
	c.StartAll()
	ports := strings.NewReplacer("localhost:5222", urls[0], "localhost:5223", urls[1], "localhost:5224", urls[2])
	blocks := regexp.MustCompile("(?s)<!-- http -->\n```sh\n(.*?)```\n(?:\n```\n(.*?)```\n)?").
		FindAllStringSubmatch(string(page), -1)
	if len(blocks) != strings.Count(string(page), "<!-- http -->") || len(blocks) == 0 {
		t.Fatalf("%d blocks of commands are marked", len(blocks))
	}
	for _, block := range blocks {
		script, shown := ports.Replace(block[1]), block[2]
		if strings.HasPrefix(script, "curl -N") { // the reader interrupts curl after the last event
			script = "exec 3< <(exec " + strings.TrimSpace(script) +
				"); grep --line-buffered -m1 -B9 '\"position\":2' <&3; kill $!"
		}
		ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
		cmd := exec.CommandContext(ctx, "bash", "-e", "-c", script)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "HOME="+dir,
			"NATS_URL="+c.Nodes[0].URL(), "no_proxy=127.0.0.1")
		out, err := cmd.Output()
		cancel()
		want := strings.ReplaceAll(regexp.QuoteMeta(shown), "…", ".*")
		if err != nil || !regexp.MustCompile(want+"$").Match(out) ||
			strings.Count(string(out), `"error":`) != strings.Count(shown, `"name":`) {
			t.Errorf("%s%v; it prints\n%s\nand the page shows\n%s", block[1], err, out, shown)
		}
	}
}
