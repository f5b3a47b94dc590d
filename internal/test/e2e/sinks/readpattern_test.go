package sinks

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func patternRead(s *feedShop) {
	s.add("x A 0")
	a, b := s.tenant("a", "x A 1", "xy B-rare 2", "x A 3"), s.tenant("b")
	old := slices.Repeat([]api.NewEvent{{Stream: "old", Type: "Old", Time: new(time.Unix(1e9, 0))}}, 600)
	s.ok(b.store.AppendSeveral(s.Context(), old))
	s.ok(b.store.AppendSeveral(s.Context(), old))
	b.add("x A 4")
	for flags, want := range map[string]string{
		"--type A": "a1 a3 b4", "x": "a1 a3 b4", "--since 1h": "a1 a2 a3 b4", "--contains b-RARE": "a2",
		"--stream-prefix xy": "a2", "xy --type A": "",
	} {
		out, problem, code := s.c.Run(s.T, "",
			append([]string{"read", s.all().name, "--json"}, strings.Fields(flags)...)...)
		var got []string
		for line := range strings.Lines(out) {
			var e struct {
				Store string
				Data  int
			}
			s.must(json.Unmarshal([]byte(line), &e))
			got = append(got, fmt.Sprint(strings.TrimPrefix(e.Store, s.name+"-"), e.Data))
		}
		slices.SortStableFunc(got, func(a, b string) int { return int(a[0]) - int(b[0]) })
		if strings.Join(got, " ") != want || code != 0 || problem != "" {
			s.Errorf("%s: got %v, %d, %s; want %s", flags, got, code, problem, want)
		}
	}
	if out, _, code := s.c.Run(s.T, "", "read",
		s.all().name, "--limit", "5"); strings.Count(out, "\n") != 5 || code != 0 {
		s.Errorf("--limit 5: %d, %s", code, out)
	}
	s.quorate("read", "nobody-*").Ends(0, "no store that you may read matches")
	for _, flags := range []string{
		"--from 1", "--backward", "--position 1", "--event-id a", "--incarnation 1", "--consistency local",
	} {
		s.quorate(append([]string{"read", s.all().name}, strings.Fields(flags)...)...).Ends(2, "one store")
	}

	run := s.quorate("read", s.all().name, "--follow", "--from-end")
	testcluster.Eventually(s.T, "the command follows", func() error {
		a.add("z New 5")
		if !strings.Contains(run.Output(), "New  5") {
			return fmt.Errorf("it has printed %q", run.Output())
		}
		return nil
	})
	a.deleteStore()
	s.tenant("a", "x New 6")
	s.tenant("later", "x New 7")
	run.Says(a.name+" was deleted", a.name+"         1  ", "x@0  New  6", s.name+"-later         1  ")
	run.Signal(syscall.SIGINT)
	if strings.Contains(run.Ends(0).Output(), "  A  ") {
		s.Errorf("old events are printed:\n%s", run.Output())
	}
}

func TestReadingAPatternNamesAStoreWithoutALeader(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		for i, name := range []string{"shop-well", "shop-lost"} {
			s := &feedShop{viewShop: &viewShop{T: t, store: cl.Store(name)}}
			s.ok(cl.CreateStore(t.Context(), name,
				api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: api.NodeNames(c.Nodes[i].Name)}}))
			s.add("x A 1")
		}
		c.Nodes[1].Kill()
		c.StartCommand(t, nil, "read", "shop-*", "--server", c.Nodes[0].URL()).Ends(1, "shop-well         1  ",
			"store shop-lost cannot be read", "1 of 2 stores")
	})
}
