package nodetls

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf16"
)

// issued returns a certificate for the name that expires at until, and its key, in PEM.
func issued(t *testing.T, name string, until time.Time) (cert, key []byte) {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: until.Add(-time.Hour),
		NotAfter: until, IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, k.Public(), k)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
}

// save writes a file, and returns its name.
func save(t *testing.T, dir, name string, raw ...[]byte) string {
	t.Helper()
	file := filepath.Join(dir, name)
	if err := os.WriteFile(file, bytes.Join(raw, nil), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// TestFilesAsPeopleSaveThem: all authorities in a file are trusted, and a certificate and its key are read,
// however an editor or a shell has changed the lines.
func TestFilesAsPeopleSaveThem(t *testing.T) {
	until := time.Now().Add(time.Hour)
	one, key := issued(t, "one", until)
	two, _ := issued(t, "two", until)
	wide := func(order binary.AppendByteOrder) func([]byte) []byte {
		return func(raw []byte) (out []byte) {
			for _, u := range utf16.Encode([]rune("\ufeff" + string(raw))) {
				out = order.AppendUint16(out, u)
			}
			return out
		}
	}
	for name, save1 := range map[string]func([]byte) []byte{
		"as it is":             func(raw []byte) []byte { return raw },
		"a byte-order mark":    func(raw []byte) []byte { return append([]byte("\ufeff"), raw...) },
		"line ends of Windows": func(raw []byte) []byte { return bytes.ReplaceAll(raw, []byte("\n"), []byte("\r\n")) },
		"line ends of old":     func(raw []byte) []byte { return bytes.ReplaceAll(raw, []byte("\n"), []byte("\r")) },
		"no last line end":     bytes.TrimSpace,
		"text around it": func(raw []byte) []byte {
			return append(append([]byte("Bag Attributes\n  friendlyName: ours\n"), raw...), "# renew it in May\n"...)
		},
		"indented":          func(raw []byte) []byte { return bytes.ReplaceAll(raw, []byte("\n"), []byte(" \n    ")) },
		"UTF-16":            wide(binary.LittleEndian),
		"UTF-16, the other": wide(binary.BigEndian),
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			both := save(t, dir, "both", save1(one), save1(two))
			if strings.HasPrefix(name, "UTF-16") { // such files cannot be concatenated byte by byte
				both = save(t, dir, "both", save1(append(bytes.Clone(one), two...)))
			}
			pool, err := ReadAuthorities(both)
			if err != nil {
				t.Fatal(err)
			}
			for who, cert := range map[string][]byte{"one": one, "two": two} {
				block, _ := pem.Decode(cert)
				c, err := x509.ParseCertificate(block.Bytes)
				if err == nil {
					_, err = c.Verify(x509.VerifyOptions{Roots: pool})
				}
				if err != nil {
					t.Errorf("the authority %s: %v", who, err)
				}
			}
			if _, err := ReadPair(save(t, dir, "cert", save1(one)), save(t, dir, "key", save1(key))); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestCertificatesEnd: the log reports certificates that expire soon or have expired, at once and then daily,
// until their files are replaced. This includes the certificates of authorities.
func TestCertificatesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		var log bytes.Buffer
		files, dir := NewFiles(slog.New(slog.NewTextHandler(&log, nil))), t.TempDir()
		ofNode := func(until time.Time) {
			cert, key := issued(t, "node", until)
			save(t, dir, "node.crt", cert)
			save(t, dir, "node.key", key)
		}
		ofNode(time.Now().Add(31*day + time.Hour))
		far, _ := issued(t, "far", time.Now().Add(900*day))
		old, _ := issued(t, "old", time.Now().Add(-day))
		pair, err := files.Pair(filepath.Join(dir, "node.crt"), filepath.Join(dir, "node.key"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := pair.Mutual(save(t, dir, "ca.crt", far, old)); err != nil {
			t.Fatal(err)
		}
		told := func(want ...string) {
			t.Helper()
			log.Reset()
			for range 100 {
				files.InUse()
			}
			lines := strings.Split(strings.TrimSpace(log.String()), "\n")
			if len(want) == 0 && log.Len() == 0 {
				return
			}
			if len(lines) != len(want) {
				t.Fatalf("the log has\n%swanted %q", &log, want)
			}
			for i := range want {
				if !strings.Contains(lines[i], want[i]) {
					t.Errorf("the log has %s, wanted %s", lines[i], want[i])
				}
			}
		}
		told("old in")
		told()
		time.Sleep(day)
		told("old in")
		time.Sleep(day)
		told("old in", "node in")
		if all := files.InUse(); len(all) != 3 || time.Until(all[1].Until) > 30*day ||
			!strings.HasPrefix(all[1].Name, "node in ") {
			t.Errorf("%v", all)
		}
		ofNode(time.Now().Add(365 * day))
		files.Renew()
		time.Sleep(day)
		told("old in")
	})
}
