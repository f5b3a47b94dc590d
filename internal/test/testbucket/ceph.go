package testbucket

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/test/testports"
)

// cephConfig is that of one monitor, one disk in memory and one gateway, all on loopback.
const cephConfig = `[global]
fsid = 0a7e3f52-6c1d-4b8e-9f20-5d4c3b2a1908
mon host = v2:127.0.0.1:%[2]d
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind msgr1 = false
ms mon client mode = crc
auth cluster required = none
auth service required = none
auth client required = none
run dir = %[1]s
admin socket =
crash dir = %[1]s
log file = %[1]s/$name.log
mon cluster log file = %[1]s/cluster.log
mon data = %[1]s/mon
mon data avail crit = 1
osd data = %[1]s/osd
osd objectstore = memstore
osd pool default size = 1
osd pool default pg num = 1
osd pool default pgp num = 1
osd crush chooseleaf type = 0
rgw data = %[1]s
rgw frontends = beast endpoint=127.0.0.1:%[3]d
[mon]
public addr = v2:127.0.0.1:%[2]d
`

// StartCeph starts Ceph's gateway with one empty bucket, from Debian's packages ceph-mon, ceph-osd and radosgw. It
// takes no Fault.
func StartCeph(t testing.TB) *Service {
	dir, ports := t.TempDir(), testports.Free(t, 2)
	config := filepath.Join(dir, "ceph.conf")
	if err := os.WriteFile(config, fmt.Appendf(nil, cephConfig, dir, ports[0], ports[1]), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	run := func(program string, args ...string) {
		t.Helper()
		out, err := exec.CommandContext(ctx, program, append(args, "-c", config)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
	}
	start := func(program string, args ...string) {
		t.Helper()
		cmd := exec.Command(program, append(args, "-c", config, "-f")...)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			cmd.Process.Kill()
			cmd.Wait()
		})
	}
	os.Mkdir(filepath.Join(dir, "osd"), 0o700) // ceph-osd reports an error
	run("ceph-mon", "-i", "a", "--mkfs", "--keyring", os.DevNull)
	start("ceph-mon", "-i", "a")
	run("ceph", "osd", "create")
	run("ceph-osd", "-i", "0", "--mkfs")
	start("ceph-osd", "-i", "0")
	run("radosgw-admin", "user", "create", "--uid=test", "--display-name=test", "--access-key=test", "--secret=test")
	start("radosgw")
	host := fmt.Sprintf("127.0.0.1:%d", ports[1])
	s3, err := minio.New(host, &minio.Options{Creds: credentials.NewStaticV4("test", "test", ""), Region: region})
	if err != nil || watch.Poll(ctx, 200*time.Millisecond, func() bool {
		err = s3.MakeBucket(ctx, Name, minio.MakeBucketOptions{})
		return err == nil
	}) != nil {
		t.Fatal("Ceph has no bucket:", err)
	}
	return &Service{URL: "http://" + host}
}
