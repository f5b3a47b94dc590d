package cluster

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// withReader is a cluster in which the node far is a reader (a non-voting replica) of the store orders. The
// store bills has no reader.
type withReader struct {
	*testcluster.Cluster
	t   *testing.T
	cl  *client.Client
	far *testcluster.Node
}

func addReader(t *testing.T, c *testcluster.Cluster, at testcluster.Place) *withReader {
	t.Helper()
	r := &withReader{Cluster: c, t: t, cl: c.Client(), far: c.AddAt(at)}
	r.far.Start()
	c.CreateStore(r.cl, "orders")
	r.append()
	reader := true
	c.Change(r.cl, "add", r.far.Name, api.MemberRequest{Reader: &reader})
	c.WaitReady()
	c.CreateStore(r.cl, "bills")
	r.says(0, "is at version", "store update orders --readers "+r.far.Name)
	r.awaitCopy(r.append())
	return r
}

func (r *withReader) says(code int, part, command string, more ...string) {
	r.t.Helper()
	stdout, stderr, got := e2e.Quorate(r.t, r.Cluster, "", append(strings.Fields(command), more...)...)
	if got != code || !strings.Contains(stdout+stderr, part) {
		r.t.Fatalf("%s: exit code %d, want %d with %q\n%s%s", command, got, code, part, stdout, stderr)
	}
}

func (r *withReader) append() (position uint64) {
	r.t.Helper()
	res, err := r.cl.Store("orders").Append(e2e.Patiently(r.t), "s", []api.NewEvent{{Type: "T"}}, client.Any)
	if err != nil {
		r.t.Fatal(err)
	}
	return res.Position
}

// awaitCopy waits until the reader answers from its own replica, and that replica has reached the position.
func (r *withReader) awaitCopy(position uint64) {
	r.t.Helper()
	nc := r.far.Connect()
	defer nc.Close()
	testcluster.Eventually(r.t, "the reader has orders", func() error {
		var info api.StoreInfoResponse
		m, err := nc.Request("es.orders.read.info",
			fmt.Appendf(nil, `{"consistency":"local","min_position":%d}`, position), e2e.RequestTimeout)
		if err == nil && (json.Unmarshal(m.Data, &info) != nil || info.Node != r.far.Name ||
			info.LastPosition < position || !slices.Contains(info.Readers, r.far.Name)) {
			err = fmt.Errorf("it says %s", m.Data)
		}
		return err
	})
}

// awaitMetric waits until the node has the series, with a value that ok accepts.
func (r *withReader) awaitMetric(n *testcluster.Node, series string, ok func(float64) bool) {
	r.t.Helper()
	line := regexp.MustCompile(`\n` + regexp.QuoteMeta(series) + ` (\S+)`)
	testcluster.Eventually(r.t, series+" at "+n.Name, func() error {
		found := line.FindSubmatch(e2e.Scrape(r.t, n))
		if found == nil {
			return fmt.Errorf("there is none")
		}
		if v, _ := strconv.ParseFloat(string(found[1]), 64); !ok(v) {
			return fmt.Errorf("it is %v", v)
		}
		return nil
	})
}

func (r *withReader) transfer(store, to string) {
	testcluster.Eventually(r.t, to+" leads "+store, func() error {
		_, err := r.cl.Transfer(e2e.Patiently(r.t), store, to)
		return err
	})
}

// TestAReaderNeverVotes: two of three voters are a majority without the reader, and the reader's lag is reported.
func TestAReaderNeverVotes(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		r := addReader(t, testcluster.Start(t, 3), testcluster.Place{})
		r.says(1, "quorate cluster add n3 --reader", "store update orders --readers n3")
		r.says(1, "is not a node", "store update orders --readers n9")
		r.says(1, "names n4 twice", "store update orders --readers n4,n4")
		r.says(1, "n4 is a reader", "store update orders --nodes n1,n2,n4")
		r.says(1, "the cluster has 3", "store update orders --replicas 4")
		r.says(1, "more replicas than there are nodes", "cluster add n3 --reader")
		atReader := client.New(r.far.Connect())
		for _, store := range []string{"orders", "bills"} {
			for _, to := range r.Nodes[:2] {
				r.transfer(store, to.Name)
				if _, err := atReader.Store(store).Append(e2e.Patiently(t), "far", []api.NewEvent{{Type: "T"}},
					client.Any); err != nil {
					t.Fatal(err)
				}
			}
		}
		r.WaitReplicas(r.cl, "orders", "n1", "n2", "n3")
		r.WaitReplicas(r.cl, "bills", "n1", "n2", "n3")

		r.far.Kill()
		r.Nodes[2].Kill()
		r.CreateStore(r.cl, "parts")
		var position uint64
		for range 200 { // more than raft puts into a request
			position = r.append()
		}
		const lag = `quorate_reader_lag_seconds{member="n4"}`
		some, none := func(v float64) bool { return v > 0 }, func(v float64) bool { return v == 0 }
		r.awaitMetric(r.Nodes[0], lag, some)
		r.awaitMetric(r.Node(r.Leader(r.cl, "orders").Leader),
			`quorate_store_reader_lag_seconds{member="n4",store="orders"}`, some)
		testcluster.Eventually(t, "the page tells the lag", func() error {
			res, err := http.Get("http://" + r.Nodes[0].HTTP)
			if err != nil {
				return err
			}
			defer res.Body.Close()
			if page, _ := io.ReadAll(res.Body); !regexp.MustCompile(`down, reader</p>\s*<p class="sum">\S+s behind`).
				Match(page) {
				return fmt.Errorf("it does not")
			}
			return nil
		})
		r.far.Start()
		r.WaitReady()
		r.awaitCopy(position)
		r.awaitMetric(r.Nodes[0], lag, none)

		r.says(0, "is at version", "store update orders --readers", "", "--leaders", "")
		r.awaitMetric(r.far, `quorate_replicas{state="open"}`, none)
		r.says(0, "is at version", "store update orders --readers n4")
		r.awaitCopy(r.append())
		r.Change(r.cl, "remove", "n4", api.MemberRequest{})
		r.WaitMembers(r.cl, "n1", "n2", "n3")

		file := filepath.Join(t.TempDir(), "orders.backup") // the backup names a reader that was removed
		r.says(0, "", "backup orders", file)
		r.says(0, "", "restore again", file)
	})
}

// TestRecoverFromAReader: the reader answers while it is alone, the cluster is recovered from its disk, and
// in the end it is a reader again.
func TestRecoverFromAReader(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		r := addReader(t, testcluster.Start(t, 1), testcluster.Place{})
		r.says(1, "no node would vote", "cluster remove n1")
		r.says(1, "no node would vote", "cluster add n1 --reader")
		r.says(0, "", "cluster set --replicas 1 --no-wait")
		position, lost := r.append(), r.Nodes[0]
		r.awaitCopy(position)
		lost.Kill()
		r.awaitCopy(position)
		r.far.Kill()
		r.says(0, "bills", "recover --lost n1 --data", r.far.Data) // no disk has that store
		r.says(0, "n2 is recovered", "recover --lost n1 --accept-loss --data", r.far.Data)
		r.far.Start()
		r.WaitReady()
		r.cl = client.New(r.far.Connect())
		if got := r.append(); got != position+1 {
			t.Fatalf("the store goes on at position %d, want %d", got, position+1)
		}
		r.CreateStore(r.cl, "parts")

		r.Add().Start()
		reader := true
		r.Change(r.cl, "add", "n3", api.MemberRequest{})
		r.Change(r.cl, "remove", "n1", api.MemberRequest{Lost: true})
		r.Change(r.cl, "add", "n2", api.MemberRequest{Reader: &reader})
		r.WaitReplicas(r.cl, "orders", "n3")
		r.WaitReplicas(r.cl, "parts", "n3")
		r.awaitCopy(r.append())
		r.awaitMetric(r.Node("n3"), `quorate_store_reader_lag_seconds{member="n2",store="config"}`,
			func(v float64) bool { return v == 0 })
	})
}

// TestAnOldReleaseRefusesAReadersData: 0.2.0 would give the reader a vote.
func TestAnOldReleaseRefusesAReadersData(t *testing.T) {
	t.Parallel()
	old := testcluster.Released(t, testcluster.OldRelease)
	c := testcluster.New(t, 1)
	c.Use(testcluster.Released(t, testcluster.LastRelease)) // so that the upgrade is unfinished
	c.StartAll()
	e2e.NewSleepers(t, c).UpgradeAtOnce()
	r := &withReader{Cluster: c, t: t, cl: c.Client(), far: c.Add()}
	r.far.Start()
	reader := true
	c.Change(r.cl, "add", "n2", api.MemberRequest{Reader: &reader})
	c.WaitReady()
	r.far.Stop()
	c.Nodes[0].Stop()
	c.Use(old)
	r.far.Start()
	if code := r.far.WaitExit(); code == 0 || !strings.Contains(r.far.Log(), "this node needs a newer version") {
		t.Errorf("0.2.0 ends with exit code %d on a reader's data", code)
	}
}

// TestAReaderOutlivesDisks: the reader misses more than the log keeps, loses its disk, and then is the only
// node left. Everything works as docs/operations/readers.md says.
func TestAReaderOutlivesDisks(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		r := addReader(t, testcluster.Start(t, 3), testcluster.Place{})
		r.says(0, "is deleted", "store delete bills")
		r.far.Kill()
		for range 12_000 {
			r.append()
		}
		position := r.append()
		r.far.Start()
		r.WaitReady()
		r.awaitCopy(position)
		r.awaitMetric(r.Nodes[0], `quorate_reader_lag_seconds{member="n4"}`, func(v float64) bool { return v == 0 })

		replace := func(n *testcluster.Node) {
			n.Kill()
			n.Wipe()
			n.Start()
			r.Change(r.cl, "replace", n.Name, api.MemberRequest{})
			r.WaitReady()
		}
		replace(r.far)
		r.awaitCopy(position)

		r.KillAll()
		r.says(0, "n4 is recovered", "recover --lost n1,n2,n3 --accept-loss --data", r.far.Data)
		r.far.Start()
		r.WaitReady()
		r.cl = client.New(r.far.Connect())
		r.CreateStore(r.cl, "parts")
		for _, n := range r.Nodes[:3] {
			replace(n)
		}
		r.says(0, "becomes a reader", "cluster add n4 --reader")
		r.WaitReplicas(r.cl, "orders", "n1", "n2", "n3")
		r.WaitReplicas(r.cl, "parts", "n1", "n2", "n3")
		if got := r.append(); got != position+1 {
			t.Fatalf("the store goes on at position %d, want %d", got, position+1)
		}
		r.awaitCopy(position + 1)

		r.says(0, "gets a vote", "cluster add n4 --voter")
		r.says(0, "is at version", "store update orders --nodes n2,n3,n4")
		r.WaitReplicas(r.cl, "orders", "n2", "n3", "n4")
		r.append()
	})
}
