package bucket

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/quorate/quorate/internal/test/testbucket"
)

func section(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

func open(t *testing.T, s *testbucket.Service, prefix string) *S3 {
	t.Helper()
	b, err := S3Config{URL: "s3://" + testbucket.Name + prefix, Getenv: s.Getenv}.Open()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func wantList(t *testing.T, b Bucket, folder string, want map[string]int64) {
	t.Helper()
	got := map[string]int64{}
	for o, err := range b.List(t.Context(), folder) {
		if err != nil {
			t.Fatal(err)
		}
		got[o.Name] = o.Size
	}
	if !maps.Equal(got, want) {
		t.Errorf("%q has %v, want %v", folder, got, want)
	}
}

// holdsObjects checks the contract of a Bucket. The large object takes several parts.
func holdsObjects(t *testing.T, b Bucket) {
	ctx, large := t.Context(), make([]byte, 17<<20)
	rand.Read(large)
	wantList(t, b, "a", nil)
	for name, data := range map[string][]byte{"a/1": []byte("one"), "ab/2": large, "top": []byte("x")} {
		for range 2 {
			if err := b.Put(ctx, name, section(data)); err != nil {
				t.Fatal(err)
			}
		}
		in, err := b.Get(ctx, name)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(in); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s has %d other bytes: %v", name, len(got), err)
		}
		in.Close()
	}
	wantList(t, b, "a", map[string]int64{"a/1": 3})
	if err := errors.Join(b.Delete(ctx, []string{"a/1", "a/none"}),
		b.Sweep(ctx, time.Now().Add(time.Hour), func(string) bool { return true })); err != nil {
		t.Fatal(err)
	}
	wantList(t, b, "", map[string]int64{"ab/2": 17 << 20, "top": 1})
	if _, err := b.Get(ctx, "a/1"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a deleted object: %v", err)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	var last error
	for _, last = range b.List(ended, "") {
	}
	if last == nil {
		t.Error("an interrupted list passes for a whole one")
	}
}

func TestFolder(t *testing.T) {
	dir := t.TempDir()
	holdsObjects(t, Folder(dir))
	left := filepath.Join(dir, "ab", ".3.123"+unfinished)
	os.WriteFile(left, nil, 0o600)
	for _, age := range []time.Duration{time.Hour, -time.Hour} {
		err := Folder(dir).Sweep(t.Context(), time.Now().Add(-age), nil)
		if _, gone := os.Stat(left); err != nil || (gone != nil) != (age < 0) {
			t.Errorf("a sweep of what is older than %v: %v, %v", age, err, gone)
		}
	}
	if err := Folder(filepath.Join(dir, "unmounted")).Put(t.Context(), "a/1", section(nil)); err == nil {
		t.Error("a folder that has gone is created again")
	}
}

func servesAsS3(t *testing.T, s *testbucket.Service) {
	neighbour, b := open(t, s, "/prod-2"), open(t, s, "//prod/")
	if err := neighbour.Put(t.Context(), "a/1", section([]byte("other"))); err != nil {
		t.Fatal(err)
	}
	holdsObjects(t, b)
	wantList(t, neighbour, "", map[string]int64{"a/1": 5})
	for _, key := range []string{"prod/ours", "prod/theirs"} {
		if _, err := b.client.NewMultipartUpload(t.Context(), b.bucket, key, minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for age, want := range []int{2, 1} {
		before := time.Now().Add(time.Duration(2*age-1) * time.Hour)
		err := b.Sweep(t.Context(), before, func(name string) bool { return name == "ours" })
		page, _ := b.client.ListMultipartUploads(t.Context(), b.bucket, "", "", "", "", 10)
		if err != nil || len(page.Uploads) != want {
			t.Errorf("%d unfinished uploads are left, want %d: %v", len(page.Uploads), want, err)
		}
	}
	if b.KeepsDeleted(t.Context()) || b.client.EnableVersioning(t.Context(), b.bucket) != nil ||
		!b.KeepsDeleted(t.Context()) {
		t.Error("versioning is not noticed")
	}
}

func TestS3(t *testing.T) { servesAsS3(t, testbucket.Start(t)) }

func TestCeph(t *testing.T) {
	if _, err := exec.LookPath("radosgw"); err != nil || os.Getenv("QUORATE_SOAK") == "" {
		t.Skip("make soak runs this, with radosgw")
	}
	s := testbucket.StartCeph(t)
	servesAsS3(t, s)
	wrong, _ := S3Config{URL: "s3://" + testbucket.Name, Getenv: func(name string) string {
		return s.Getenv(name) + map[string]string{"AWS_SECRET_ACCESS_KEY": "x"}[name]
	}}.Open()
	if err := wrong.Put(t.Context(), "a", section(nil)); err == nil ||
		!strings.Contains(err.Error(), "check AWS_SECRET") {
		t.Errorf("with a wrong key: %v", err)
	}
}

func TestAFailingServiceIsExplained(t *testing.T) {
	s := testbucket.Start(t)
	for want, fault := range map[string]testbucket.Fault{
		"prod/a/1: the service answers 403 AccessDenied: No; the keys": testbucket.Refusing(http.MethodPut, 403,
			"AccessDenied"),
		"the bucket is full": testbucket.Refusing(http.MethodPut, 507, "XMinioStorageFull"),
		"stopped answering":  testbucket.Stalling,
	} {
		b := open(t, s, "/prod")
		if s.Fail(fault); want == "stopped answering" {
			b, _ = S3Config{URL: "s3://" + testbucket.Name, Getenv: s.Getenv, Stall: 50 * time.Millisecond}.Open()
		}
		if err := b.Put(t.Context(), "a/1", section([]byte("x"))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyS3CountsAsSuccess(t *testing.T) {
	s := testbucket.Start(t)
	b := open(t, s, "/prod")
	for _, body := range []string{"<html>Sign in</html>", "<?xml version='1.0'?><Error><Code>Busy</Code></Error>"} {
		s.Fail(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { io.WriteString(w, body) })
		if b.Put(t.Context(), "a", section([]byte("x"))) == nil {
			t.Errorf("an upload is answered with %s, and succeeds", body)
		}
		var last error
		for _, last = range b.List(t.Context(), "") {
		}
		if last == nil {
			t.Errorf("%s passes for an empty list", body)
		}
	}
	s.Fail(func(w http.ResponseWriter, r *http.Request, _ http.Handler) { http.NotFound(w, r) })
	_, err := b.Get(t.Context(), "a")
	if !errors.Is(err, errNotS3) || !errors.Is(b.Delete(t.Context(), []string{"a"}), errNotS3) {
		t.Errorf("a proxy's 404 passes for a missing object: %v", err)
	}
}

func TestAnUploadInPartsIsJudgedByItsObject(t *testing.T) {
	s := testbucket.Start(t)
	b, data := open(t, s, "/prod"), make([]byte, multipart+1)
	for _, loses := range []string{"the answer", "a part"} {
		s.Fail(func(w http.ResponseWriter, r *http.Request, service http.Handler) {
			switch {
			case loses == "the answer" && r.Method == http.MethodPost && r.URL.Query().Has("uploadId"):
				service.ServeHTTP(httptest.NewRecorder(), r)
				w.WriteHeader(http.StatusConflict)
			case loses == "a part" && r.Method == http.MethodHead:
				service.ServeHTTP(w, r)
				w.Header().Set("Content-Length", "1")
			default:
				service.ServeHTTP(w, r)
			}
		})
		if err := b.Put(t.Context(), "a", section(data)); (err == nil) != (loses == "the answer") {
			t.Errorf("the service loses %s: %v", loses, err)
		}
	}
}

func TestNamesOfBuckets(t *testing.T) {
	for _, row := range []struct{ url, endpoint, want string }{
		{"s3://bucket", "", "s3://bucket"},
		{"S3://bucket/a//b/", " localhost:9000/\n", "s3://bucket/a/b at localhost:9000"},
		{"s3://key:secret@bucket/a", "", "write a bucket as"},
		{"s3://localhost:9000/bucket", "", "write a bucket as"},
		{"s3://bucket/../a", "", "write a bucket as"},
		{"s3://", "", "write a bucket as"},
		{"s3://bucket", "http://localhost/bucket", "AWS_ENDPOINT_URL takes"},
	} {
		got, err := S3Config{URL: row.url, Getenv: func(string) string { return row.endpoint }}.Name()
		if err != nil {
			got = err.Error()[:len(row.want)]
		}
		if got != row.want {
			t.Errorf("%s at %q: %q, want %q", row.url, row.endpoint, got, row.want)
		}
	}
}
