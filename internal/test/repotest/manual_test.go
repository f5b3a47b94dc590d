package repotest

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The manual's budgets, in words as wc counts them.
const (
	maxStartingWords = 8_000  // the README and the starting pages, with any one tutorial
	maxManualWords   = 45_000 // all of docs, except the reference
)

func readManual(t *testing.T) (r *repository, pages []string) {
	inRoot(t)
	r, err := readRepository(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range r.documents {
		if strings.HasPrefix(s.file, "docs/") {
			pages = append(pages, s.file)
		}
	}
	return r, pages
}

func (r *repository) words(files ...string) (n int) {
	for _, file := range files {
		n += len(strings.Fields(r.text(file, "")))
	}
	return n
}

// linksOf returns the documents that a text of the file links to.
func linksOf(file, text string) (files []string) {
	for _, m := range pageLink.FindAllStringSubmatch(text, -1) {
		files = append(files, path.Join(path.Dir(file), m[1]))
	}
	return files
}

func TestTheManualStaysShort(t *testing.T) {
	r, pages := readManual(t)
	pages = slices.DeleteFunc(pages, func(p string) bool { return path.Dir(p) == "docs/reference" })
	if n := r.words(pages...); n > maxManualWords || n < maxStartingWords {
		t.Errorf("the manual has %d words outside its reference, and may have %d", n, maxManualWords)
	}
}

// TestTheStartingPagesLeadOn follows the last paragraph of each page, from the README through each tutorial.
func TestTheStartingPagesLeadOn(t *testing.T) {
	r, pages := readManual(t)
	pages = slices.DeleteFunc(pages, func(p string) bool { return path.Dir(p) != "docs/start" })
	tutorials := slices.DeleteFunc(slices.Clone(pages), func(p string) bool { return !strings.Contains(p, "tutorial") })
	if len(tutorials) < 3 {
		t.Fatalf("the tutorials are %q", tutorials)
	}
	for _, tutorial := range tutorials {
		route := []string{"README.md"}
		for len(route) <= len(pages) {
			page := route[len(route)-1]
			_, text, _ := strings.Cut(r.text(page, ""), "\nNext: ")
			text, _, _ = strings.Cut(text, "\n\n")
			next := linksOf(page, text)
			if slices.Contains(next, tutorial) {
				next[0] = tutorial
			}
			if len(next) == 0 || !slices.Contains(pages, next[0]) {
				break
			}
			route = append(route, next[0])
		}
		if len(route) != len(pages)-len(tutorials)+2 {
			t.Errorf("the starting pages are %q, but they lead only through %q", pages, route)
		}
		if n := r.words(route...); n > maxStartingWords {
			t.Errorf("with %s, the starting pages have %d words, and may have %d", tutorial, n, maxStartingWords)
		}
	}
}

func TestTablesOfTheManualHaveHeadings(t *testing.T) {
	r, pages := readManual(t)
	blank := regexp.MustCompile(`(?m)^.*\| \|.*\n\|---`)
	for _, page := range append(pages, "README.md") {
		for _, head := range blank.FindAllString(r.text(page, ""), -1) {
			t.Errorf("%s has a column without a heading: %s", page, head)
		}
	}
}

// printedByReleases are the pages that released programs, units, manifests and alert rules name. They link to the
// branch main, so each must stay. The anchors of docs/metrics.md are checked with the alert rules.
var printedByReleases = []string{
	"backup-schedule.md", "backup.md#know-when-it-fails", "failures.md#replicas-that-differ", "feeds.md", "http.md",
	"hub.md", "installing.md", "kubernetes.md", "metrics.md", "rebuilding.md", "recovering.md#stores-that-are-lost",
	"running.md", "sizing.md", "tls.md", "users.md", "verifying.md#if-no-replica-is-sound",
	"verifying.md#replicas-that-differ", "views.md", "zones.md#zones-at-risk",
}

func isForwarding(page string) bool {
	return path.Dir(page) == "docs" && !slices.Contains([]string{"README.md", "metrics.md", "tls.md"}, path.Base(page))
}

func TestLinksOfReleasesLeadSomewhere(t *testing.T) {
	r, pages := readManual(t)
	kept := map[string]bool{}
	for _, link := range printedByReleases {
		page, anchor, _ := strings.Cut("docs/"+link, "#")
		kept[page] = true
		if len(linksOf(page, r.text(page, anchor))) == 0 {
			t.Errorf("releases print docs/%s, which leads nowhere", link)
		}
	}
	for _, page := range pages {
		if isForwarding(page) && !kept[page] {
			t.Errorf("%s belongs in one of the manual's folders", page)
		}
	}
	for _, s := range slices.Concat(r.documents, r.programs) {
		for _, line := range s.lines {
			named := append(linksOf(s.file, line.text), fileName.FindAllString(line.text, -1)...)
			if i := slices.IndexFunc(named, isForwarding); i >= 0 && path.Dir(s.file) != "internal/test/repotest" {
				t.Errorf("%s:%d names %s, which only forwards", s.file, line.number, named[i])
			}
		}
	}
}

const indexIntroduction = `# Quorate

> Quorate is an event store that speaks NATS and HTTP, with a separate store for each tenant.

This file lists the pages of the manual. The contract of every request is in subjects.md.

- [README](README.md): what it is, and the first append
`

// TestIndexForModels checks that the manual's index has every page, and that llms.txt has the same pages in the form
// of llmstxt.org.
func TestIndexForModels(t *testing.T) {
	r, pages := readManual(t)
	const index = "docs/README.md"
	listed, want := linksOf(index, r.text(index, "")), indexIntroduction
	for _, page := range pages {
		if page != index && !isForwarding(page) && !slices.Contains(listed, page) {
			t.Errorf("%s lacks %s", index, page)
		}
	}
	for _, section := range strings.Split(r.text(index, ""), "\n## ")[1:] {
		name, _, _ := strings.Cut(section, "\n")
		want += "\n## " + name + "\n\n"
		for _, page := range linksOf(index, section) {
			text := r.text(page, "")
			title, _, _ := strings.Cut(strings.TrimPrefix(text, "# "), "\n")
			want += fmt.Sprintf("- [%s](%s): %s\n", title, page, strings.Join(topicsOf(text), "; "))
		}
	}
	want = strings.ReplaceAll(want, ": \n", "\n")
	if *update {
		if err := os.WriteFile("llms.txt", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile("llms.txt"); err != nil || string(have) != want {
		t.Errorf("llms.txt is out of date: go test ./internal/test/repotest -run TestIndexForModels -update (%v)", err)
	}
}

// topicsOf returns the first headings of a page, below its title.
func topicsOf(text string) (topics []string) {
	for _, line := range documentLines(text) {
		if topic, ok := strings.CutPrefix(line.text, "## "); ok && !line.code && len(topics) < 12 {
			topics = append(topics, linkText.ReplaceAllString(topic, "$1"))
		}
	}
	return topics
}
