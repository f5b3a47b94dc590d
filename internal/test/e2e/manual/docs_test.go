package manual

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestDocuments runs every example that is marked as such, as pasted, with the stock nats CLI, and allows
// only the errors that the text describes.
func TestDocuments(t *testing.T) {
	t.Parallel()
	nats := e2e.NATSCLI(t)
	root, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	for name, target := range map[string]string{"nats": nats, "quorate": testcluster.Binary(t)} {
		if err := os.Symlink(target, filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	pages, err := filepath.Glob(filepath.Join(root, "docs", "*", "*.md"))
	if err != nil || len(pages) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	for _, path := range append(pages, filepath.Join(root, "README.md"), filepath.Join(root, "subjects.md")) {
		blocks := examples(t, path)
		if len(blocks) == 0 {
			continue
		}
		t.Run(strings.TrimPrefix(path, root+"/"), func(t *testing.T) {
			c := testcluster.Start(t, 3)
			dir := t.TempDir() // what the examples write stays out of the sources
			if err := os.Symlink(filepath.Join(root, "examples"), filepath.Join(dir, "examples")); err != nil {
				t.Fatal(err)
			}
			runExamples(t, c, bin, dir, blocks, true)
		})
	}
}

// runExamples runs the blocks of a page, as pasted. If compare is set, they must print what the page shows.
func runExamples(t *testing.T, c *testcluster.Cluster, bin, dir string, blocks []example, compare bool) {
	t.Helper()
	for _, b := range blocks {
		prepare(t, c, b.before)
		var printed strings.Builder
		for _, command := range b.commands {
			ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
			cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", command)
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "NATS_URL="+c.Nodes[0].URL(),
				"QUORATE_HTTP="+c.Nodes[0].HTTP, "HOME="+t.TempDir())
			out, err := cmd.CombinedOutput()
			cancel()
			if err != nil || strings.Contains(string(out), `"error":`) ||
				strings.Contains(string(out), "Nats-Service-Error") || strings.Contains(string(out), "No responders") {
				t.Errorf("%s%v\n%s", command, err, out)
			}
			if len(out) == 0 {
				t.Errorf("%sprints nothing", command)
			}
			printed.Write(out)
		}
		if compare {
			b.compare(t, printed.String())
		}
	}
}

// prepare does what the text before an example assumes to have happened: "store NAME", "start NODE" (a new
// node, which waits to be admitted) and "wipe NODE" (the node comes back with an empty disk, and waits).
func prepare(t *testing.T, c *testcluster.Cluster, steps string) {
	t.Helper()
	cl := client.New(c.Nodes[0].Connect()) // the same node that the examples use
	waits := func(node *testcluster.Node, verb string) {
		node.Start()
		testcluster.Eventually(t, node.Name+" waits to be let in", func() error {
			ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
			defer cancel()
			_, err := cl.ChangeMember(ctx, verb, node.Name, api.MemberRequest{Plan: true})
			return err
		})
	}
	for step := range strings.SplitSeq(steps, "; ") {
		switch verb, name, _ := strings.Cut(step, " "); verb {
		case "":
		case "store":
			c.CreateStore(cl, name)
		case "start":
			waits(c.AddNamed(name, testcluster.Place{}), "add")
		case "wipe":
			node := c.Node(name)
			testcluster.Eventually(t, name+" has told how many replicas it has", func() error {
				ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
				defer cancel()
				info, err := cl.ClusterInfo(ctx)
				if err != nil {
					return err
				}
				stores, err := cl.Stores(ctx)
				if err != nil {
					return err
				}
				told := info.Nodes[slices.IndexFunc(info.Nodes, func(n api.NodeInfo) bool { return n.Name == name })]
				placed := slices.DeleteFunc(stores, func(s api.StoreRecord) bool {
					return !slices.Contains(s.Members, told.ServerID)
				})
				if told.Replicas < len(placed) {
					return fmt.Errorf("%d of %d", told.Replicas, len(placed))
				}
				return nil
			})
			node.Kill()
			node.Wipe()
			waits(node, "replace")
		default:
			t.Fatalf("an example asks for %q", step)
		}
	}
}

// example is a block of commands that run, and what they print, if the document shows it.
type example struct {
	before   string
	commands []string
	prints   string
}

// varies matches what differs from run to run: addresses, disks, versions and the width of columns.
var varies = regexp.MustCompile(`\d+\.\d+\.\d+\S*|\b[0-9a-f]{16}\b| +`)

// compare checks that each line that the document shows was printed, in the same order.
func (e *example) compare(t *testing.T, printed string) {
	t.Helper()
	rest := varies.ReplaceAllString(printed, " ")
	for line := range strings.Lines(e.prints) {
		want := strings.TrimSpace(varies.ReplaceAllString(line, " "))
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Errorf("%sdo not print %q, but\n%s", strings.Join(e.commands, ""), line, printed)
			return
		}
		rest = after
	}
}

// examples returns the blocks of a document that are marked as examples that run. A line that begins
// with a space continues the command before it.
func examples(t *testing.T, path string) (all []example) {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text := string(raw)
	blocks := regexp.MustCompile("(?s)<!-- e2e(?:: ([^>]*))? -->\n```sh\n(.*?)```\n(?:\n```\n(.*?)```\n)?").
		FindAllStringSubmatch(text, -1)
	if marks := strings.Count(text, "<!-- e2e"); marks != len(blocks) {
		t.Errorf("%s has %d marks of examples and %d examples behind one", filepath.Base(path), marks, len(blocks))
	}
	for _, block := range blocks {
		e := example{before: block[1], prints: block[3]}
		for line := range strings.Lines(block[2]) {
			if strings.HasPrefix(line, " ") && len(e.commands) > 0 {
				e.commands[len(e.commands)-1] += line
				continue
			}
			e.commands = append(e.commands, line)
		}
		all = append(all, e)
	}
	return all
}
