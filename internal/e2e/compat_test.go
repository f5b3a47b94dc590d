package e2e

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/testcluster"
)

// earlier is what a cluster of an earlier version answered, with the data that it left.
type earlier struct {
	Backup string
	Reads  []exchange
	Writes []exchange // one after the other
	Acked  []struct {
		ID, Stream        string
		Version, Position uint64
	}
}

type exchange struct {
	Subject, Body string
	Headers       map[string]string
	Answer        any
}

// changing are fields of answers that are other ones at every start, and what may be said in other
// words.
var changing = []string{
	"applied", "term", "leader", "node", "disk_bytes", "bytes", "since", "elections", "in_flight",
	"waiting", "attempt", "description",
}

// TestOpensEarlierData: the data directories of earlier versions open, and the cluster answers what
// it answered then. A backup of theirs is restored.
func TestOpensEarlierData(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob("testdata/format-*.tar.zst")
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
			c.StartAll()
			var last *nats.Conn
			for _, node := range c.Nodes {
				last = node.Connect()
				for _, e := range was.Reads {
					answers(t, last, e)
				}
			}
			for _, e := range was.Writes {
				answers(t, last, e)
			}
			for _, a := range was.Acked {
				answers(t, last, exchange{
					Subject: "es.busy.read.stream." + a.Stream, Body: fmt.Sprintf(`{"from":%d,"limit":1}`, a.Version),
					Answer: map[string]any{"events": []any{map[string]any{"id": a.ID, "version": float64(a.Version), "position": float64(a.Position)}}},
				})
			}
			restoreEarlier(t, c, filepath.Join(dir, was.Backup), last, was.Reads)
		})
	}
}

// answers sends the request and holds the answer against what is wanted.
func answers(t *testing.T, nc *nats.Conn, e exchange) {
	t.Helper()
	var headers []string
	for name, value := range e.Headers {
		headers = append(headers, name, value)
	}
	reply := requestMsg(t, nc, e.Subject, e.Body, headers...)
	var got any
	if err := json.Unmarshal(reply.Data, &got); err != nil {
		t.Fatalf("%s %s: %v: %s", e.Subject, e.Body, err, reply.Data)
	}
	if why := differs("", got, e.Answer); why != "" {
		t.Errorf("%s %s: %s", e.Subject, e.Body, why)
	}
}

// differs says where got does not have what is wanted; it may have more fields.
func differs(at string, got, want any) string {
	switch want := want.(type) {
	case map[string]any:
		has, _ := got.(map[string]any)
		for name, value := range want {
			if slices.Contains(changing, name) && at != ".data" {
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

// restoreEarlier restores the backup into a store of its own, which then has the events that the
// backed up store answered with.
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

// unpack unpacks an archive. What is empty of its files, which is most, takes no space.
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
