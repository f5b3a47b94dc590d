package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/sink"
	"github.com/quorate/quorate/internal/sink/feed"
)

type feedCmd struct {
	Store     string `arg:"" pattern:"" help:"A store, or a pattern in quotes, such as 'tenant-*'."`
	To        string `type:"name" secret:"" help:"Where the events go: nats://HOST for JetStream, https://HOST/PATH for webhooks; see docs/guides/jetstream.md and docs/guides/webhooks.md." env:"QUORATE_FEED_TO" placeholder:"URL"`
	Name      string `type:"name" help:"The feed's name among the store's subscriptions; each feed needs its own. Default: the stream's name, or webhook." env:"QUORATE_FEED_NAME" placeholder:"NAME"`
	ToTLSCA   string `name:"to-tlsca" type:"existingfile" help:"File with the CA certificates to trust for the target." placeholder:"FILE"`
	ToTLSCert string `name:"to-tlscert" type:"existingfile" help:"Client certificate for the target." placeholder:"FILE"`
	ToTLSKey  string `name:"to-tlskey" type:"existingfile" help:"Key of that certificate." placeholder:"FILE"`
	workerFlags
	jetStreamFlags `group:"JetStream"`
	webhookFlags   `group:"Webhooks"`
	clientFlags
}

type jetStreamFlags struct {
	Stream     string `type:"name" help:"The JetStream stream, with the subjects NAME.>; it is created if necessary." env:"QUORATE_FEED_STREAM" placeholder:"NAME"`
	Replicas   int    `help:"The number of replicas, if the stream is created." default:"1" env:"QUORATE_FEED_REPLICAS"`
	ToContext  string `type:"name" help:"A saved context of the nats CLI, instead of --to or in addition to it." placeholder:"NAME"`
	ToCreds    string `type:"existingfile" help:"NATS credentials file." placeholder:"FILE"`
	ToUser     string `type:"name" help:"The user's name at the target." placeholder:"NAME"`
	ToPassword string `type:"name" secret:"" help:"That user's password." placeholder:"PASSWORD"`
	ToDomain   string `type:"name" help:"JetStream's domain." placeholder:"NAME"`
	NoReport   bool   `help:"Do not report the feed's position to the store."`
}

type webhookFlags struct {
	Secret     string `secret:"" help:"Signs the requests: whsec_…, or several with spaces between them." env:"QUORATE_WEBHOOK_SECRET" placeholder:"SECRET"`
	SecretFile string `help:"The same in a file." env:"QUORATE_WEBHOOK_SECRET_FILE" placeholder:"FILE"`
	FromEnd    bool   `help:"A new subscription begins after the last existing event."`
	FromTime   string `help:"A new subscription begins with the events of this time: 2026-03-04, 2026-03-04T05:06:07Z." env:"QUORATE_FEED_FROM_TIME" placeholder:"TIME"`
	Erasures   bool   `help:"Also send a webhook of the type $$erased for each stream that is erased, and $$dropped for a store."`
	NoTrace    bool   `help:"Do not send an event's trace in the headers traceparent and tracestate."`
	filterFlags
	Ordered        *bool          `help:"An event waits for those before it in its stream."`
	Backoff        *time.Duration `help:"The pause after the first failed request; it doubles with each further one. Initially 5s." placeholder:"DURATION"`
	MaxBackoff     *time.Duration `help:"The longest such pause. Initially an hour." placeholder:"DURATION"`
	MaxAttempts    *int           `help:"Park an event after this many failed requests; -1: never. Initially 80." placeholder:"N"`
	Concurrency    *int           `help:"The most concurrent requests. Default: 8; for a pattern 32, of which one store gets a quarter." placeholder:"N"`
	RequestTimeout time.Duration  `help:"How long the receiver may take to answer." default:"15s"`
}

func (c *feedCmd) Run(e *env, parsed *kong.Context) error {
	run, others := c.toJetStream, "Webhooks"
	switch scheme, _, has := strings.Cut(strings.ToLower(c.To), "://"); {
	case scheme == "http" || scheme == "https":
		run, others = c.toWebhook, "JetStream"
	case !has && c.ToContext == "" && (c.To == "" || c.Stream == ""):
		return usagef("say where the events go: --to nats://HOST --stream NAME, or --to https://HOST/PATH")
	default: // report a mistyped scheme first, rather than blame the other flags
		if _, err := c.servers(); err != nil {
			return err
		}
	}
	for _, p := range parsed.Path {
		if p.Flag != nil && !p.Resolved && p.Flag.Group != nil && p.Flag.Group.Key == others {
			return usagef("--%s does not go with this --to; quorate feed --help lists it under %s", p.Flag.Name, others)
		}
	}
	if c.Name != "" && api.CheckSubscriptionName(c.Name) != nil {
		return usagef("--name needs 1 to %d of A-Z a-z 0-9 _ -", api.MaxStoreName)
	}
	secure, err := c.tls()
	if err != nil {
		return err
	}
	if err := run(e, secure); e.ctx.Err() == nil {
		return err
	}
	return nil
}

// tls returns the TLS configuration for the target: the CAs to trust and the client certificate.
func (c *feedCmd) tls() (config *tls.Config, err error) {
	config = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.ToTLSCA != "" {
		if config.RootCAs, err = nodetls.ReadAuthorities(c.ToTLSCA); err != nil {
			return nil, usagef("--to-tlsca: %w", err)
		}
	}
	if (c.ToTLSCert == "") != (c.ToTLSKey == "") {
		return nil, usagef("--to-tlscert and --to-tlskey go together")
	}
	if c.ToTLSCert != "" {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := nodetls.ReadPair(c.ToTLSCert, c.ToTLSKey)
			return &pair, err
		}
		if _, err := config.GetClientCertificate(nil); err != nil {
			return nil, usagef("--to-tlscert, --to-tlskey: %w", err)
		}
	}
	return config, nil
}

// follow connects to the cluster, and runs work under a monitor.
func (c *feedCmd) follow(e *env, name string, work func(context.Context, *client.Client, *sink.Monitor) error) error {
	cl, _, err := c.connect(e)
	if err != nil {
		return err
	}
	m := &sink.Monitor{Kind: "feed", Store: c.Store, Name: name, Log: c.logger(e).With("store", c.Store, "feed", name)}
	return m.Run(e.ctx, c.HTTP, func(ctx context.Context) error { return work(ctx, cl, m) })
}

func (c *feedCmd) toJetStream(e *env, _ *tls.Config) error {
	switch own, _, _ := strings.Cut(c.Prefix, "."); {
	case api.CheckSubscriptionName(c.Stream) != nil:
		return usagef("name the stream of JetStream with 1 to %d of A-Z a-z 0-9 _ -, such as --stream %s",
			api.MaxStoreName,
			cmp.Or(strings.ToUpper(strings.Trim(strings.ReplaceAll(c.Store, "*", ""), "-_")), "EVENTS"))
	case c.Stream == own || strings.HasPrefix(c.Stream, "_"):
		return usagef("a stream with the subjects %s.> could take requests or replies away from others; "+
			"give another --stream", c.Stream)
	case c.Replicas < 1 || c.Replicas > 5:
		return usagef("--replicas: a stream of JetStream has 1 to 5")
	case (c.ToUser == "") != (c.ToPassword == ""):
		return usagef("--to-user and --to-password go together")
	case c.NoReport && api.IsPattern(c.Store):
		return usagef("--no-report does not go with a pattern: each store keeps the feed's position; " +
			"leave it out, and give the feed's user the roles reader and consumer")
	}
	t, err := c.destination(e)
	if err != nil {
		return err
	}
	return c.follow(e, cmp.Or(c.Name, c.Stream), func(ctx context.Context, cl *client.Client, m *sink.Monitor) error {
		if err := m.Await(ctx, cl); err != nil && !erased(ctx, cl, c.Store, err) {
			return err
		}
		options := slices.Concat(t.opts, feed.ConnectOptions(), []nats.Option{nats.Name("quorate feed " + c.Store)})
		nc, err := nats.Connect(strings.Join(t.urls, ","), options...)
		if errors.Is(err, nats.ErrAuthorization) {
			err = fmt.Errorf("%w; give its credentials with --to-creds, --to-context, or --to-user and --to-password",
				err)
		}
		if err != nil {
			return fmt.Errorf("connect to JetStream at %s: %w", t, err)
		}
		defer nc.Close()
		m.Log.Info("connected", "to", t.String())
		f := &feed.JetStream{Client: cl, Stream: c.Stream, Replicas: c.Replicas, Timeout: c.Timeout, Monitor: m}
		if !c.NoReport {
			f.ReportAs = m.Name
		}
		if f.To, err = c.jetStream(nc); err != nil {
			return err
		}
		if api.IsPattern(c.Store) {
			f.ReportAs = c.Name
			return f.RunPattern(ctx, c.Store)
		}
		f.Store = cl.Store(c.Store)
		return f.Run(ctx)
	})
}

// servers returns the URLs in --to.
func (c *feedCmd) servers() ([]string, error) {
	urls := strings.FieldsFunc(c.To, separates)
	for i := range urls {
		var err error
		if urls[i], err = shell.ServerURL(urls[i]); err != nil { // err is not printed, since it may contain a password
			return nil, usagef("--to takes nats://HOST:PORT, also with tls://, ws:// or wss://, or https://HOST/PATH")
		}
	}
	return urls, nil
}

// destination returns how to connect to JetStream. The cluster's credentials are never sent there.
func (c *feedCmd) destination(e *env) (*target, error) {
	urls, err := c.servers()
	if err != nil {
		return nil, err
	}
	if c.ToContext != "" {
		if _, err := loadContext(c.ToContext); err != nil {
			return nil, fmt.Errorf("--to-context: %w", err)
		}
	} else if len(urls) == 0 {
		return nil, usagef("--to names no server")
	}
	to := clientFlags{
		Server: strings.Join(urls, ","), Context: c.ToContext, Creds: c.ToCreds, User: c.ToUser, Password: c.ToPassword,
		TLSCA: c.ToTLSCA, TLSCert: c.ToTLSCert, TLSKey: c.ToTLSKey,
	}
	return to.target(e)
}

func (c *feedCmd) jetStream(nc *nats.Conn) (_ jetstream.JetStream, err error) {
	saved := &natsContext{}
	if c.ToContext != "" {
		if saved, err = loadContext(c.ToContext); err != nil {
			return nil, err
		}
	}
	if domain := cmp.Or(c.ToDomain, saved.JetStreamDomain); domain != "" {
		return jetstream.NewWithDomain(nc, domain)
	}
	return jetstream.NewWithAPIPrefix(nc, cmp.Or(saved.JetStreamAPI, jetstream.DefaultAPIPrefix))
}

func (c *feedCmd) toWebhook(e *env, secure *tls.Config) error {
	concurrency := feed.DefaultConcurrency
	if c.Concurrency != nil {
		concurrency = *c.Concurrency
	} else if api.IsPattern(c.Store) {
		concurrency = feed.PatternConcurrency
	}
	switch {
	case c.FromEnd && c.FromTime != "":
		return usagef("--from-end and --from-time do not go together")
	case c.FromEnd && api.IsPattern(c.Store):
		return usagef("--from-end does not go with a pattern: a store that is created later would lose its first "+
			"events; give --from-time %s, and keep that time for later starts", time.Now().UTC().Format(time.RFC3339))
	case concurrency < 1 || concurrency > feed.MaxConcurrency:
		return usagef("--concurrency is 1 to %d", feed.MaxConcurrency)
	case c.RequestTimeout < time.Millisecond || c.RequestTimeout > time.Hour:
		return usagef("--request-timeout is 1ms to 1h")
	case c.Backoff != nil && *c.Backoff < time.Millisecond:
		return usagef("--backoff is at least 1ms")
	}
	secrets, err := c.secrets()
	if err != nil {
		return err
	}
	w := &feed.Webhook{
		Stores: c.Store, Name: c.Name, FromEnd: c.FromEnd, Erasures: c.Erasures,
		Concurrency: concurrency, Timeout: c.Timeout,
	}
	if w.FromTime, err = (&whenFlags{FromTime: c.FromTime}).from(time.Now()); err != nil {
		return err
	}
	if w.To, err = feed.NewReceiver(c.To, secrets, secure, c.RequestTimeout); err != nil {
		return usagef("--to: %w", err)
	}
	w.To.NoTrace = c.NoTrace
	if w.Settings, err = c.settings(); err != nil {
		return err
	}
	if err := feed.CheckAttempts(c.MaxAttempts); err != nil {
		return err
	}
	return c.follow(e, cmp.Or(c.Name, feed.DefaultName), func(
		ctx context.Context, cl *client.Client, m *sink.Monitor,
	) error {
		w.Client, w.Monitor = cl, m
		return w.Run(ctx)
	})
}

func (f *webhookFlags) secrets() (secrets feed.Secrets, err error) {
	flag := "--secret"
	switch {
	case (f.Secret == "") == (f.SecretFile == ""):
		return nil, usagef("webhooks are signed: "+
			"give a secret, either by --secret-file or by QUORATE_WEBHOOK_SECRET; %s", feed.HowToMakeASecret)
	case f.Secret != "":
		secrets, err = feed.ParseSecrets(f.Secret)
	default:
		flag = "--secret-file"
		secrets, err = feed.ReadSecrets(f.SecretFile)
	}
	if err != nil {
		return nil, usagef("%s: %w", flag, err)
	}
	return secrets, nil
}

func (f *webhookFlags) settings() (r api.SubscriptionUpdateRequest, err error) {
	r.Ordered, r.MaxAttempts = f.Ordered, f.MaxAttempts
	if f.Backoff != nil {
		r.BackoffMS = new(int(f.Backoff.Milliseconds()))
	}
	if f.MaxBackoff != nil {
		r.MaxBackoffMS = new(int(f.MaxBackoff.Milliseconds()))
	}
	r.Query, err = f.query()
	return r, err
}

// erased reports whether err says that the store does not exist, and a store of its name was erased. A feed then
// still has to purge its messages.
func erased(ctx context.Context, cl *client.Client, store string, err error) bool {
	if errors.Is(err, api.ErrStoreNotFound) {
		_, err = cl.StoreErased(ctx, store, api.StoreErasedRequest{ListOnly: true})
	}
	return err == nil
}
