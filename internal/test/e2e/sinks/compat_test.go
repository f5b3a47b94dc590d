package sinks

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/klauspost/compress/zstd"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// earlier holds the recorded answers of a cluster of an earlier version, and describes the data that it left.
type earlier struct {
	Backup string
	Reads  []exchange
	Writes []exchange // writes, in order
	Acked  []struct {
		ID, Stream        string
		Version, Position uint64
	}
	Chain []struct { // backups to restore, and the files that their exports must equal
		File, Export string
		Flags        []string
	}
	Erased []string // texts that must be in no file of any node
	Zones  []string // the nodes' zones, in the order of the nodes
	Seed   string   // seed of the Ed25519 key with which the user web signs tokens
}

type exchange struct {
	Subject, Body string
	Headers       map[string]string
	Answer        any
}

// changing lists the fields of answers that differ at every start.
var changing = []string{
	"applied", "term", "leader", "node", "disk_bytes", "bytes", "since", "elections", "in_flight",
	"waiting", "attempt", "asleep", "gone",
}

// TestOpensEarlierData: the data directories of earlier versions open, and the cluster answers what
// it answered then. Their backups are restored and continued, and so are their views.
func TestOpensEarlierData(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob("../testdata/format-*.tar.zst")
	if err != nil || len(archives) == 0 {
		t.Fatalf("there are no data of earlier versions: %v", err)
	}
	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			dir := t.TempDir()
			unpack(t, archive, dir)
			raw, err := io.ReadAll(unzstd(t, strings.TrimSuffix(archive, ".tar.zst")+".json.zst"))
			if err != nil {
				t.Fatal(err)
			}
			var was earlier
			if err := json.Unmarshal(raw, &was); err != nil || len(was.Reads) < 50 || len(was.Acked) < 50 {
				t.Fatalf("%d reads, %d acknowledged appends, %v", len(was.Reads), len(was.Acked), err)
			}
			var places []testcluster.Place
			for _, name := range []string{"n1", "n2", "n3"} {
				places = append(places, testcluster.Place{Data: filepath.Join(dir, name)})
			}
			c := testcluster.NewAt(t, places)
			for i, zone := range was.Zones {
				c.Nodes[i].Flags("--zone", zone)
			}
			c.ServeAPI()
			c.StartAll()
			var last *nats.Conn
			for _, node := range c.Nodes {
				last = node.Connect()
				for _, e := range was.Reads {
					answers(t, last, e.with(t, api.Linearizable))
					if e.Subject != "es.cluster.read.usage" { // a node's own figures may lag
						answers(t, last, e.with(t, api.Local))
					}
				}
			}
			for _, e := range was.Writes {
				answers(t, last, e)
			}
			for _, a := range was.Acked {
				answers(t, last, exchange{
					Subject: "es.busy.read.stream." + a.Stream, Body: fmt.Sprintf(`{"from":%d,"limit":1}`, a.Version),
					Answer: map[string]any{"events": []any{map[string]any{
						"id": a.ID, "version": float64(a.Version), "position": float64(a.Position),
					}}},
				})
			}
			restoreEarlier(t, c, filepath.Join(dir, was.Backup), last, was.Reads)
			if was.Seed != "" { // from 0.4.0 on
				keepsZones(t, c, was.Zones)
				acceptsSigner(t, c, was.Seed)
				finishesErasures(t, c)
				t.Run("view of a pattern", func(t *testing.T) { continuePatternView(t, c, dir) })
			}
			if len(was.Chain) > 0 { // from 0.3.0 on
				staysErased(t, c, was.Erased)
				restoreChain(t, c, dir, was)
				t.Run("view", func(t *testing.T) { continueView(t, c, dir) })
			}
		})
	}
}

// with returns a copy of the read that asks for the given consistency.
func (e exchange) with(t *testing.T, consistency string) exchange {
	t.Helper()
	body := map[string]json.RawMessage{}
	if err := json.Unmarshal([]byte(cmp.Or(e.Body, "{}")), &body); err != nil {
		t.Fatal(err)
	}
	body["consistency"] = json.RawMessage(strconv.Quote(consistency))
	raw, err := json.Marshal(body)
	if err != nil {
		t.Fatal(err)
	}
	e.Body = string(raw)
	return e
}

func staysErased(t *testing.T, c *testcluster.Cluster, texts []string) {
	t.Helper()
	if len(texts) == 0 {
		t.Error("there is no erased text to look for")
	}
	for _, n := range c.Nodes {
		testcluster.Eventually(t, "what was erased is in no file of "+n.Name, func() error {
			return filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				content, err := e2e.WithoutHoles(path)
				if slices.ContainsFunc(texts, func(text string) bool { return bytes.Contains(content, []byte(text)) }) {
					return fmt.Errorf("%s has it", path)
				}
				return err
			})
		})
	}
}

// restoreChain restores backups with parts, and adds a part to one.
func restoreChain(t *testing.T, c *testcluster.Cluster, dir string, was earlier) {
	t.Helper()
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	sh.Dir = dir
	for i, link := range was.Chain {
		sh.Paste(fmt.Sprintf("quorate restore chain-%d %s %s; quorate export chain-%[1]d | diff - %[4]s",
			i, link.File, strings.Join(link.Flags, " "), link.Export))
	}
	sh.Paste(`quorate append ledger other Noted '{}'
		quorate backup --continue ledger.backup
		quorate restore continued ledger.backup.part-0004
		diff <(quorate export ledger) <(quorate export continued)`)
}

// continueView loads the dump of a view and its bookkeeping, and runs the view from there.
func continueView(t *testing.T, c *testcluster.Cluster, dir string) {
	e2e.Needs(t, "psql")
	s := &viewShop{T: t, c: c, name: "ledger", url: testcluster.StartPostgres(t).URL, store: c.Client().Store("ledger")}
	e2e.Run(t, "psql", "--no-psqlrc", "--set", "ON_ERROR_STOP=1",
		"--file", filepath.Join(dir, "balances.dump.sql"), s.url)
	s.view("run", filepath.Join(dir, "balances.sql"), "--on-error", "park")
	s.await("balances")
	s.has("table balances order by account", "a|290, b|68, c|136, e|512")
}

// continuePatternView does the same for the view of a pattern.
func continuePatternView(t *testing.T, c *testcluster.Cluster, dir string) {
	e2e.Needs(t, "psql")
	s := &viewShop{T: t, c: c, name: "tenant-*", url: testcluster.StartPostgres(t).URL}
	e2e.Run(t, "psql", "--no-psqlrc", "--set", "ON_ERROR_STOP=1",
		"--file", filepath.Join(dir, "tenants.dump.sql"), s.url)
	s.view("run", filepath.Join(dir, "tenants.sql"), "--on-error", "park").Says("caught up")
	s.gets(`select * from tenants order by store collate "C"`, "tenant-a|66, tenant-b|4, tenant-back|128")
}

func keepsZones(t *testing.T, c *testcluster.Cluster, zones []string) {
	t.Helper()
	var got []string
	for _, n := range e2e.NewSleepers(t, c).Info().Nodes {
		got = append(got, n.Zone)
	}
	if !slices.Equal(got, zones) {
		t.Errorf("the nodes are in the zones %q, want %q", got, zones)
	}
}

// acceptsSigner checks that a token of the stored signer reaches its own store and no other.
func acceptsSigner(t *testing.T, c *testcluster.Cluster, seed string) {
	t.Helper()
	claims := jwt.MapClaims{
		"iss": "web", "aud": "quorate", "exp": time.Now().Add(time.Hour).Unix(),
		"store": "tenant-a", "role": api.Reader,
	}
	token, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(ed25519.NewKeyFromSeed([]byte(seed)))
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes {
		at := e2e.CallerAt(t, n).As(token)
		at.Gets(200, "tenant-a.read.all", "", `"Booked"`)
		at.Gets(403, "tenant-b.read.all", "")
	}
}

// finishesErasures waits for the erased stores. The last was erased just before the cluster ended.
func finishesErasures(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	for _, store := range []string{"tenant-left", "tenant-deleted", "tenant-back", "last-leaver"} {
		c.StartCommand(t, nil, "store", "erased", store, "--wait", "1m").Ends(0)
	}
}

// answers sends the request and compares the answer with the recorded one.
func answers(t *testing.T, nc *nats.Conn, e exchange) {
	t.Helper()
	var headers []string
	for name, value := range e.Headers {
		headers = append(headers, name, value)
	}
	reply := e2e.RequestMsg(t, nc, e.Subject, e.Body, headers...)
	var got any
	if err := json.Unmarshal(reply.Data, &got); err != nil {
		t.Fatalf("%s %s: %v: %s", e.Subject, e.Body, err, reply.Data)
	}
	if why := differs("", got, e.Answer); why != "" {
		t.Errorf("%s %s: %s", e.Subject, e.Body, why)
	}
}

// differs reports where got differs from want. Extra fields in got are allowed.
func differs(at string, got, want any) string {
	switch want := want.(type) {
	case map[string]any:
		has, _ := got.(map[string]any)
		for name, value := range want {
			if slices.Contains(changing, name) && at != ".data" || name == "description" && want["err_code"] != nil {
				continue
			}
			if why := differs(at+"."+name, has[name], value); why != "" {
				return why
			}
		}
		if has != nil {
			return ""
		}
	case []any:
		has, _ := got.([]any)
		if len(has) != len(want) {
			return fmt.Sprintf("%s has %d elements, want %d", at, len(has), len(want))
		}
		for i := range want {
			if why := differs(fmt.Sprintf("%s[%d]", at, i), has[i], want[i]); why != "" {
				return why
			}
		}
		return ""
	case string:
		has, ok := got.(string)
		if ok && has == want {
			return ""
		}
		at1, err1 := time.Parse(time.RFC3339, has)
		at2, err2 := time.Parse(time.RFC3339, want)
		if err1 == nil && err2 == nil && at1.Equal(at2) {
			return ""
		}
		if len(has) > 1000 && want == fmt.Sprintf("%d bytes, SHA-256 %x", len(has), sha256.Sum256([]byte(has))) {
			return ""
		}
	default:
		if got == want {
			return ""
		}
	}
	return fmt.Sprintf("%s is %.200v, want %.200v", at, got, want)
}

// restoreEarlier restores the backup into a store of its own, which must then have the events that the
// original store returned.
func restoreEarlier(t *testing.T, c *testcluster.Cluster, path string, nc *nats.Conn, reads []exchange) {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		t.Fatal(err)
	}
	b, err := client.OpenBackup(file, info.Size())
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Client().Restore(t.Context(), "earlier", b, client.RestoreOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, e := range reads {
		want, _ := e.Answer.(map[string]any)
		if events, ok := want["events"]; ok && strings.HasPrefix(e.Subject, "es.restored.read.all") {
			e.Subject, e.Answer = strings.Replace(e.Subject, "restored", "earlier", 1), map[string]any{"events": events}
			answers(t, nc, e)
			return
		}
	}
	t.Error("there is nothing to hold the restored store against")
}

func unzstd(t *testing.T, path string) io.Reader {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	r, err := zstd.NewReader(file, zstd.WithDecoderMaxWindow(1<<27))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

// unpack unpacks an archive. The files are mostly empty, and their empty parts take no space.
func unpack(t *testing.T, archive, dir string) {
	t.Helper()
	const block = 64 << 10
	empty := make([]byte, block)
	for r := tar.NewReader(unzstd(t, archive)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.FileInfo().IsDir() {
			if err := os.MkdirAll(path, 0o750); err != nil {
				t.Fatal(err)
			}
			continue
		}
		file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o640)
		if err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, block)
		for at := int64(0); at < h.Size; {
			n, err := io.ReadFull(r, buf[:min(block, h.Size-at)])
			if err == nil && !bytes.Equal(buf[:n], empty[:n]) {
				_, err = file.WriteAt(buf[:n], at)
			}
			if err != nil {
				t.Fatal(err)
			}
			at += int64(n)
		}
		if err := errors.Join(file.Truncate(h.Size), file.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
