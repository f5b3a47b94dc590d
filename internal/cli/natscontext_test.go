package cli

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/nats-io/nkeys"
)

// greeting is what a client sends about itself when it connects.
type greeting struct {
	User  string `json:"user"`
	Pass  string `json:"pass"`
	Token string `json:"auth_token"`
	JWT   string `json:"jwt"`
	NKey  string `json:"nkey"`
	Sig   string `json:"sig"`
}

// greeted starts a server that accepts one client at a time, and sends each client's greeting to the channel.
func greeted(t *testing.T) (address string, greetings <-chan greeting) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	heard := make(chan greeting, 1)
	go func() { // ends with the listener
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			fmt.Fprintf(c, `INFO {"server_id":"x","version":"2.15.0","proto":1,"headers":true,`+
				`"max_payload":1048576,"nonce":"bm9uY2U"}`+"\r\n")
			lines := bufio.NewScanner(c)
			for lines.Scan() {
				if raw, is := strings.CutPrefix(lines.Text(), "CONNECT "); is {
					var g greeting
					json.Unmarshal([]byte(raw), &g)
					heard <- g
				}
				if lines.Text() == "PING" {
					io.WriteString(c, "PONG\r\n")
				}
			}
			c.Close()
		}
	}()
	return l.Addr().String(), heard
}

// TestContextFields: the servers and credentials of a context are honoured, wherever the context gets them from.
func TestContextFields(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("NOT RUN: nsc and op are shell scripts here")
	}
	address, greetings := greeted(t)
	dir := t.TempDir()
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	seed, _ := pair.Seed()
	public, _ := pair.PublicKey()
	const jwt = "header.payload.signature"
	creds := "-----BEGIN NATS USER JWT-----\n" +
		jwt + "\n------END NATS USER JWT------\n\n-----BEGIN USER NKEY SEED-----\n" +
		string(seed) + "\n------END USER NKEY SEED------\n"
	write(t, filepath.Join(dir, "me.creds"), creds)
	write(t, filepath.Join(dir, "me.nk"), string(seed))
	for name, script := range map[string]string{
		"nsc": `[ "$*" = "generate profile nsc://op/shop/me" ] && echo '{"user_creds":"` + dir +
			`/me.creds","operator":{"service":["nats://` + address + `"]}}'`,
		"op": `[ "$*" = "read op://vault/nats/token" ] && echo t0ken`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("HOME", dir)
	t.Setenv("XDG_CONFIG_HOME", dir)
	t.Setenv("XDG_CACHE_HOME", dir)
	t.Setenv("SECRET", "s3cret")
	t.Setenv("KEYS", dir)
	url := `"url":"nats://` + address + `"`
	for _, row := range []struct {
		name, text string
		want       greeting // without the signature
		refused    string
	}{
		{name: "address only", text: `{` + url + `,"description":"","color_scheme":"blue","jetstream_domain":"x"}`},
		{name: "user", text: `{` + url + `,"user":"me","password":"pw"}`, want: greeting{User: "me", Pass: "pw"}},
		{
			name: "a password in a variable",
			text: `{` + url + `,"user":"me","password":"env://SECRET"}`,
			want: greeting{User: "me", Pass: "s3cret"},
		},
		{
			name:    "a variable that is not set",
			text:    `{` + url + `,"user":"me","password":"env://NOSUCH"}`,
			refused: "NOSUCH is not set",
		},
		{name: "token", text: `{` + url + `,"token":"t"}`, want: greeting{Token: "t"}},
		{name: "1Password", text: `{` + url + `,"token":"op://vault/nats/token"}`, want: greeting{Token: "t0ken"}},
		{
			name:    "1Password does not know it",
			text:    `{` + url + `,"token":"op://vault/nats/nosuch"}`,
			refused: "op read",
		},
		{name: "credentials", text: `{` + url + `,"creds":"~/me.creds"}`, want: greeting{JWT: jwt}},
		{name: "credentials by a variable", text: `{` + url + `,"creds":"$KEYS/me.creds"}`, want: greeting{JWT: jwt}},
		{
			name: "credentials in it",
			text: `{` + url + `,"creds":"data:;base64,` + base64.StdEncoding.EncodeToString([]byte(creds)) + `"}`,
			want: greeting{JWT: jwt},
		},
		{name: "nkey", text: `{` + url + `,"nkey":"` + dir + `/me.nk"}`, want: greeting{NKey: public}},
		{
			name: "jwt and seed",
			text: `{` + url + `,"user_jwt":"` + jwt + `","user_seed":"` + string(seed) + `"}`,
			want: greeting{JWT: jwt},
		},
		{name: "a bearer's jwt", text: `{` + url + `,"user_jwt":"` + jwt + `"}`, want: greeting{JWT: jwt}},
		{name: "nsc, as older ones have it", text: `{"nsc":"nsc://op/shop/me"}`, want: greeting{JWT: jwt}},
		{name: "nsc", text: `{"creds":"nsc://op/shop/me"}`, want: greeting{JWT: jwt}},
		{name: "nsc does not know it", text: `{"nsc":"nsc://op/shop/nosuch"}`, refused: "nsc generate profile"},
		{name: "unknown reference", text: `{` + url + `,"creds":"vault://x"}`, refused: "vault://"},
		{name: "no JSON", text: `url: x`, refused: "cannot be read"},
		{name: "a web page", text: `{"url":"http://` + address + `"}`, refused: "web page"},
		{name: "half a certificate", text: `{` + url + `,"cert":"~/me.nk"}`, refused: "cert and key"},
		{name: "no certificate", text: `{` + url + `,"ca":"~/nosuch"}`, refused: "ca: "},
		{name: "Windows' store", text: `{` + url + `,"windows_cert_store":"user"}`, refused: "--tlscert"},
		{name: "no server, and something new", text: `{"discovery":"srv"}`, refused: "discovery"},
		{name: "proxy", text: `{` + url + `,"socks_proxy":"gopher://x"}`, refused: "socks_proxy"},
	} {
		t.Run(row.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "c.json")
			write(t, file, row.text)
			e := &env{ctx: t.Context(), stdout: io.Discard, stderr: io.Discard}
			f := &clientFlags{Context: file, Prefix: "es"}
			_, _, err := f.connect(e)
			if row.refused != "" {
				if err == nil || !strings.Contains(err.Error(), row.refused) {
					t.Fatalf("%v; wanted %q", err, row.refused)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer e.client.Conn().Close()
			got := <-greetings
			if signs := row.want.NKey != "" ||
				row.want.JWT != "" && row.name != "a bearer's jwt"; signs != (got.Sig != "") {
				t.Errorf("it signs with %q", got.Sig)
			}
			got.Sig = ""
			if got != row.want {
				t.Errorf("the client is %+v, wanted %+v", got, row.want)
			}
		})
	}
}
