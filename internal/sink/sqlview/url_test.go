package sqlview

import (
	"crypto/tls"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestParametersOfLibpq(t *testing.T) {
	const url = "postgres://u@db.test/d?sslmode=require&"
	db, err := ParseDatabase(url + "keepalives=1&keepalives_idle=30&keepalives_interval=5&keepalives_count=3&tcp_user_timeout=9&gssencmode=disable&sslcompression=0" +
		"&load_balance_hosts=random&fallback_application_name=mine&ssl_min_protocol_version=TLSv1.3&hostaddr=127.0.0.9&channel_binding=prefer&options=-c%20jit%3Doff")
	if err != nil {
		t.Fatal(err)
	}
	c := db.config
	if want := map[string]string{
		"application_name": "mine", "client_encoding": "UTF8", "options": "-c jit=off",
	}; !maps.Equal(c.RuntimeParams, want) {
		t.Errorf("the server gets %v", c.RuntimeParams)
	}
	if at, err := c.LookupFunc(t.Context(), c.Host); !slices.Equal(at, []string{"127.0.0.9"}) ||
		c.TLSConfig.MinVersion != tls.VersionTLS13 || c.TLSConfig.ServerName != "db.test" {
		t.Errorf("it connects to %v (%v) as %s, with TLS %x", at, err, c.TLSConfig.ServerName, c.TLSConfig.MinVersion)
	}
	for parameter, want := range map[string]string{
		"sslcrl=revoked.pem": "sslcrl is not supported", "gssencmode=require": "gssencmode is not",
		"requiressl=1": "requiressl is not", "keepalives_idle=soon": "whole number",
		"ssl_max_protocol_version=3": "TLSv1.3",
	} {
		if _, err := ParseDatabase(url + parameter); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", parameter, err)
		}
	}
}
