package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// eraser works on a cluster with the command line, and searches its disks.
type eraser struct {
	*testcluster.Cluster
	t   *testing.T
	ctx context.Context
	cl  *client.Client
}

func newEraser(t *testing.T, c *testcluster.Cluster) *eraser {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	return &eraser{c, t, ctx, c.Client()}
}

// run runs a command, whose arguments contain no spaces, and checks its exit code and that it prints the texts.
func (x *eraser) run(code int, command string, texts ...string) string {
	x.t.Helper()
	return x.StartCommand(x.t, []string{"QUORATE_TIMEOUT=1m"}, strings.Fields(command)...).Ends(code, texts...).Output()
}

func (x *eraser) must(_ any, err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatal(err)
	}
}

// person writes the stream WHO_name_, where WHO stands for the argument who. The id, tag, data and metadata
// also contain WHO. The event is large enough to be packed.
func (x *eraser) person(store, who string) {
	x.t.Helper()
	s, name := x.cl.Store(store), who+"_name_"
	object := func(what string) []byte { return fmt.Appendf(nil, `{"a":"%s_%s_"}`, who, what) }
	x.must(s.Append(x.ctx, name, []api.NewEvent{{
		ID: who + "_id_", Type: "Joined", Tags: []string{who + "_tag_"}, Metadata: object("meta"),
		Data: fmt.Appendf(nil, `[%s,%q]`, object("data"), strings.Repeat("tea ", 300)),
	}}, client.Any))
	x.must(s.SetStreamMetadata(x.ctx, name, api.StreamMetadataRequest{Custom: object("custom")}))
	x.must(s.PutSnapshot(x.ctx, name, api.SnapshotPutRequest{Data: object("snapshot")}))
}

// search reads every byte of the nodes' directories, and lists the files that contain texts of the person
// who, with those texts.
func (x *eraser) search(who string, nodes ...*testcluster.Node) (found []string) {
	mark := regexp.MustCompile(who + `_[a-z]+_`)
	for _, n := range nodes {
		x.must(nil, filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
			var b []byte
			if err == nil && !d.IsDir() {
				b, err = e2e.Searchable(path)
			}
			for _, m := range mark.FindAll(b, -1) {
				found = append(found, fmt.Sprintf("%s%s %s", n.Name, strings.TrimPrefix(path, n.Data), m))
			}
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			return err
		}))
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// finds waits until all seven texts of the person are in the node's files of each kind.
func (x *eraser) finds(who string, n *testcluster.Node, kinds ...string) {
	x.t.Helper()
	for _, kind := range kinds {
		testcluster.Eventually(x.t, who+" is in "+kind, func() error {
			if found := strings.Join(x.search(who, n), "\n"); strings.Count(found, kind) < 7 {
				return fmt.Errorf("found:\n%s", found)
			}
			return nil
		})
	}
}

func (x *eraser) findsNothing(who string, nodes ...*testcluster.Node) {
	x.t.Helper()
	if found := x.search(who, nodes...); len(found) > 0 {
		x.t.Fatalf("it is not gone:\n%s", strings.Join(found, "\n"))
	}
}

// awaitGone searches each node as soon as it reports "gone".
func (x *eraser) awaitGone(store, who string) {
	x.t.Helper()
	x.searchWhenGone(who, who, func() ([]api.ErasureNode, bool) {
		res, err := x.cl.Store(store).Erased(x.ctx, api.ErasedRequest{Stream: who + "_name_"})
		x.must(nil, err)
		return res.Nodes, res.Gone
	})
}

// searchWhenGone asks until all nodes report "gone", and searches each node for the person as soon as that
// node reports it.
func (x *eraser) searchWhenGone(what, who string, ask func() (nodes []api.ErasureNode, gone bool)) {
	x.t.Helper()
	searched := map[string]bool{}
	testcluster.Eventually(x.t, what+" is gone", func() error {
		nodes, gone := ask()
		for _, n := range nodes {
			if n.State == api.ErasureGone && !searched[n.Name] {
				searched[n.Name] = true
				x.findsNothing(who, x.Node(n.Name))
			}
		}
		if !gone || len(searched) != len(x.Nodes) {
			return fmt.Errorf("%+v", nodes)
		}
		return nil
	})
}

// awaitNothing waits until no file contains a text of the person. It sends no request, because a request
// might be what starts the erasure.
func (x *eraser) awaitNothing(who string, nodes ...*testcluster.Node) {
	x.t.Helper()
	testcluster.Eventually(x.t, "no file has "+who, func() error {
		if found := x.search(who, nodes...); len(found) > 0 {
			time.Sleep(200 * time.Millisecond) // pause, since searching takes CPU time away from the nodes
			return fmt.Errorf("%v", found)
		}
		return nil
	})
}
