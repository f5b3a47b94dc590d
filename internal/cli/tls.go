package cli

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"runtime"

	"github.com/quorate/quorate/internal/base/hosts"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/server/node"
)

// tlsFlags configure how a node's connections are secured.
type tlsFlags struct {
	ClusterSecret   string `help:"File with the secret from quorate auth secret, the same on all nodes. It turns on TLS between them." placeholder:"FILE" protects:""`
	NodeTLSCert     string `name:"node-tls-cert" help:"This node's certificate for connections between nodes, in PEM, in place of --cluster-secret." placeholder:"FILE" protects:""`
	NodeTLSKey      string `name:"node-tls-key" help:"The certificate's private key, in PEM." placeholder:"FILE" protects:""`
	NodeTLSCA       string `name:"node-tls-ca" help:"The authority that signed every node's certificate, in PEM." placeholder:"FILE" protects:""`
	NodeTLSOptional bool   `name:"node-tls-optional" help:"Also accept nodes without TLS, for the first of the two rolling restarts that turn it on."`
	RaftTLSCert     string `name:"raft-tls-cert" help:"This node's certificate for Raft connections alone, in PEM; with --raft-tls-key and --raft-tls-ca both sides must show one." placeholder:"FILE" protects:""`
	RaftTLSKey      string `name:"raft-tls-key" help:"The certificate's private key, in PEM." placeholder:"FILE" protects:""`
	RaftTLSCA       string `name:"raft-tls-ca" help:"The authority that signed every node's certificate, in PEM." placeholder:"FILE" protects:""`
	TLSCert         string `name:"tls-cert" help:"The certificate that clients see, in PEM: they then need TLS, and so do --http and --api-listen beyond this machine." placeholder:"FILE" protects:""`
	TLSKey          string `name:"tls-key" help:"The certificate's private key, in PEM." placeholder:"FILE" protects:""`
	TLSClientCA     string `name:"tls-client-ca" help:"The authority that signs client certificates, in PEM; see quorate auth add --certificate." placeholder:"FILE" protects:""`
	TLSOptional     bool   `name:"tls-optional" help:"Also accept clients without TLS."`

	WebsocketListen string   `help:"Where browsers connect by WebSocket; with --tls-cert, over TLS. Default: off." placeholder:"HOST:PORT"`
	WebsocketOrigin []string `type:"name" aliases:"api-origin" help:"A web site whose pages may use WebSockets and the HTTP API, as https://shop.example or https://*.shop.example; repeat for more. Also called --api-origin. Default: pages that come from the same host and port." placeholder:"URL"`

	WebsocketAdvertise string `help:"Where browsers reach --websocket-listen, if elsewhere. They use it to reconnect when their node dies." placeholder:"HOST[:PORT]"`
}

// apply reads the files that the flags name, and fills in the configuration.
func (f *tlsFlags) apply(cfg *node.Config, log *slog.Logger) error {
	files := nodetls.NewFiles(log)
	cfg.Certificates = files
	own, err := mutualTLS("--node-tls-", f.NodeTLSCert, f.NodeTLSKey, f.NodeTLSCA, files, log)
	if err != nil {
		return err
	}
	switch {
	case f.ClusterSecret != "" && own != nil:
		return usagef("--cluster-secret and --node-tls-cert are alternatives: give one of them")
	case f.ClusterSecret != "":
		secrets, err := nodetls.ReadSecrets(f.ClusterSecret)
		if err != nil {
			return usagef("--cluster-secret: %w", err)
		}
		warnReadable(f.ClusterSecret, log)
		if own, err = nodetls.OfSecrets(cfg.Name, secrets...); err != nil {
			return err
		}
	case own == nil && f.NodeTLSOptional:
		return usagef("--node-tls-optional makes TLS between nodes optional; " +
			"give --cluster-secret or --node-tls-cert as well")
	}
	if own != nil {
		cfg.Nodes = &nodetls.Link{TLS: own, Optional: f.NodeTLSOptional}
	}
	cfg.RaftNodes = cfg.Nodes
	raft, err := mutualTLS("--raft-tls-", f.RaftTLSCert, f.RaftTLSKey, f.RaftTLSCA, files, log)
	if err != nil {
		return err
	}
	if raft != nil {
		cfg.RaftNodes = &nodetls.Link{TLS: raft}
	}
	cfg.Websocket, cfg.WebsocketAdvertise = f.WebsocketListen, f.WebsocketAdvertise
	if f.WebsocketListen == "" && cfg.APIListen == "" && len(f.WebsocketOrigin) > 0 {
		return usagef("--websocket-origin (--api-origin) says which pages may use --websocket-listen and " +
			"--api-listen, and neither is given")
	}
	if cfg.Origins, err = originsOf("--websocket-origin (--api-origin)", f.WebsocketOrigin, log); err != nil {
		return err
	}
	if _, others := cfg.Origins.Exact(); len(others) > 0 && f.WebsocketListen != "" {
		log.Warn("these origins may use the HTTP API, but not WebSockets, which take only http and https "+
			"without a wildcard", "origins", others)
	}
	if f.TLSCert == "" && f.TLSKey == "" {
		if f.TLSOptional || f.TLSClientCA != "" {
			return usagef("--tls-optional and --tls-client-ca are about TLS for clients; " +
				"give --tls-cert and --tls-key as well")
		}
		return nil
	}
	if f.TLSCert == "" || f.TLSKey == "" {
		return usagef("--tls-cert and --tls-key belong together: give both")
	}
	pair, err := files.Pair(f.TLSCert, f.TLSKey)
	if err != nil {
		return usagef("--tls-cert, --tls-key: %w", err)
	}
	warnReadable(f.TLSKey, log)
	cfg.ClientTLS, cfg.PlainClients = pair.Server(), f.TLSOptional
	if f.TLSClientCA != "" {
		if cfg.ClientTLS.ClientCAs, err = files.Authorities(f.TLSClientCA); err != nil {
			return usagef("--tls-client-ca: %w", err)
		}
		cfg.ClientTLS.ClientAuth = tls.VerifyClientCertIfGiven // other clients log in with keys
	}
	return nil
}

func originsOf(flag string, sites []string, log *slog.Logger) (hosts.Origins, error) {
	origins, warnings, err := hosts.ParseOrigins(sites)
	if err != nil {
		return nil, usagef("%s %w", flag, err)
	}
	for _, warning := range warnings {
		log.Warn("an origin is ignored", "flag", flag, "reason", warning)
	}
	return origins, nil
}

// mutualTLS returns the configuration for connections between nodes, given the files of three flags with the
// prefix flags. It requires TLS 1.3, and both sides must present a certificate from the authority that names
// the host at which other nodes reach them. If none of the files is given, it returns nil, for plain TCP.
func mutualTLS(flags, cert, key, ca string, files *nodetls.Files, log *slog.Logger) (*tls.Config, error) {
	if cert == "" && key == "" && ca == "" {
		return nil, nil
	}
	if cert == "" || key == "" || ca == "" {
		return nil, usagef("%scert, %[1]skey and %[1]sca belong together: give all three, or none", flags)
	}
	pair, err := files.Pair(cert, key)
	if err != nil {
		return nil, usagef("%scert, %[1]skey: %w", flags, err)
	}
	cfg, err := pair.Mutual(ca)
	if err != nil {
		return nil, usagef("%sca: %w", flags, err)
	}
	warnReadable(key, log)
	return cfg, nil
}

// warnReadable warns about a secret that all users of the machine can read. This is not an error, because
// files mounted into containers are often world-readable, and a container has no other users.
func warnReadable(file string, log *slog.Logger) {
	info, err := os.Stat(file)
	if err == nil && runtime.GOOS != "windows" && info.Mode().Perm()&0o004 != 0 {
		log.Warn("everybody on this machine can read a secret", "file", file, "hint", fmt.Sprintf("chmod o-r %s", file))
	}
}
