package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestManual reads the whole manual on one cluster, in the order of its index, like a reader who starts with
// README and continues from there.
func TestManual(t *testing.T) {
	e2e.Soak(t)
	t.Parallel()
	root, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	index, err := os.ReadFile(filepath.Join(root, "docs/README.md"))
	if err != nil {
		t.Fatal(err)
	}
	bin, dir := t.TempDir(), t.TempDir()
	for link, target := range map[string]string{
		filepath.Join(bin, "nats"): e2e.NATSCLI(t), filepath.Join(bin, "quorate"): testcluster.Binary(t),
		filepath.Join(dir, "examples"): filepath.Join(root, "examples"),
	} {
		if err := os.Symlink(target, link); err != nil {
			t.Fatal(err)
		}
	}
	c := testcluster.Start(t, 3)
	pages := []string{"README.md"}
	for _, link := range regexp.MustCompile(`\]\(([\w./-]+\.md)\)`).FindAllStringSubmatch(string(index), -1) {
		pages = append(pages, filepath.Join("docs", link[1]))
	}
	if len(pages) < 20 {
		t.Fatalf("the index has %d pages", len(pages))
	}
	for _, page := range pages {
		if blocks := examples(t, filepath.Join(root, page)); len(blocks) > 0 {
			t.Run(page, func(t *testing.T) { runExamples(t, c, bin, dir, blocks, false) })
		}
	}
}
