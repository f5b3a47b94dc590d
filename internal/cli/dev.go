package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/server/node"
)

type devCmd struct {
	Nodes      int      `help:"How many nodes." default:"3"`
	Data       string   `help:"Directory for all nodes' data." default:"dev-data" placeholder:"DIR"`
	PortOffset int      `help:"Added to all ports: 4222…, 5222…, 6222…, 7222…, 8222… Default: 0, or the first with which all are free." placeholder:"N"`
	APIOrigin  []string `name:"api-origin" type:"name" help:"A web site whose pages may use the HTTP API, as http://localhost:3000; repeat for more." placeholder:"URL"`
	APIHost    []string `name:"api-host" type:"name" help:"A further host name under which the HTTP API answers without a user, as through the proxy of a front end; repeat for more." placeholder:"HOST"`
	TraceURL   string   `name:"trace-url" help:"The console links an event to its trace at this address, as https://traces.example/trace/{trace_id}." placeholder:"URL"`
	UntilEOF   bool     `name:"until-eof" help:"Also stop when standard input ends, so that the nodes cannot outlive the test that has started them."`
	diskFlags
	sleepFlags
	patrolFlags
	logFlags
}

// Run starts the nodes, prints some commands to try, and serves until the process receives a stop signal.
func (c *devCmd) Run(e *env) error {
	if c.Nodes < 1 || c.Nodes > api.MaxNodes {
		return usagef("--nodes %d: 1 to %d are possible; 3 or 5 are usual", c.Nodes, api.MaxNodes)
	}
	log := c.logger(e)
	origins, err := originsOf("--api-origin", c.APIOrigin, log)
	if err != nil {
		return err
	}
	if err := c.choosePorts(e); err != nil {
		return err
	}
	outliveReaders()
	e.ignored.warn(log)
	apiPort, err := c.chooseAPIPort(e)
	if err != nil {
		return err
	}
	addr := func(base, i int) string { return fmt.Sprintf("127.0.0.1:%d", base+c.PortOffset+i) }
	nodes := make([]*node.Node, c.Nodes)
	errs := make([]error, c.Nodes)
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	var wg sync.WaitGroup
	for i := range nodes {
		cfg := node.Config{
			Name: fmt.Sprintf("n%d", i+1), Data: filepath.Join(c.Data, fmt.Sprintf("n%d", i+1)),
			Listen: addr(4222, i), ClusterListen: addr(6222, i), RaftListen: addr(7222, i),
			HTTP: addr(8222, i), Expect: c.Nodes, Revision: revision(), Logger: log, DiskReserve: c.reserve(),
			SleepAfter: c.sleepAfter(), VerifyEvery: c.verifyEvery(), TraceURL: c.TraceURL,
		}
		cfg.APIListen, cfg.Origins, cfg.APIHosts = addr(apiPort, i), origins, c.APIHost
		for j := range nodes {
			if j != i {
				cfg.Join = append(cfg.Join, addr(6222, j))
			}
		}
		wg.Go(func() { // ends when the node serves or has failed
			if nodes[i], errs[i] = node.Start(ctx, cfg); errs[i] != nil {
				cancel() // otherwise the other nodes would wait forever for this one
			}
		})
	}
	wg.Wait()
	started := func() error {
		for _, err := range errs {
			if err != nil && !errors.Is(err, context.Canceled) {
				return err
			}
		}
		return errors.Join(errs...)
	}()
	if started == nil {
		var urls, apis []string
		for _, n := range nodes {
			urls, apis = append(urls, n.ClientURL()), append(apis, "http://"+n.APIAddr())
		}
		file, err := writeDevEnv(c.Data, strings.Join(urls, ","), strings.Join(apis, ","))
		if err != nil {
			log.Warn("no file says how to reach the nodes", "error", err)
		}
		c.welcome(e, nodes, urls, apis, file)
		if c.UntilEOF {
			go func() { // ends with standard input, or with the process
				io.Copy(io.Discard, e.stdin)
				cancel()
			}()
		}
		<-ctx.Done()
		removeDevEnv(c.Data)
	}
	if err := c.stop(nodes); started == nil && err != nil {
		return err
	}
	if e.ctx.Err() != nil {
		return nil
	}
	return started
}

// stop stops the nodes one at a time, so that the remaining nodes can take over the leaderships. Once no
// majority would remain, the nodes stop without handing over.
func (c *devCmd) stop(nodes []*node.Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	var errs []error
	for i, n := range nodes {
		if n == nil {
			continue
		}
		if majority := c.Nodes/2 + 1; c.Nodes-i-1 < majority {
			cancel()
		}
		if err := n.Stop(ctx); err != nil && ctx.Err() == nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (c *devCmd) welcome(e *env, nodes []*node.Node, urls, apis []string, file string) {
	var pages []string
	for _, n := range nodes {
		pages = append(pages, "http://"+n.HTTPAddr())
	}
	if file != "" {
		file = "\n  . " + quoted(file) + "      # the same, even if the nats CLI has a context selected"
	}
	fmt.Fprintf(e.stdout, `
%s up; data is in %s, every append is fsynced on a majority.

  console    %s/console/
  dashboard  %s
  HTTP API   %s

In another terminal, have the nats CLI and quorate ask these nodes:

  export NATS_URL=%s%s

and try:

  quorate store create orders
  quorate append orders order-42 OrderPlaced '{"total":12}'
  quorate read orders

or any NATS client:

  nats req es.orders.write.append.order-42 '{"events":[{"type":"OrderPaid"}]}'
  nats req es.orders.read.stream.order-42 ''
  nats sub 'es.orders.event.>'

or curl:

  curl %s/v1/orders.write.append.order-42 -d '{"events":[{"type":"OrderShipped"}]}'
  curl -N %s/v1/orders.read.all -H 'Accept: text/event-stream'

Ctrl-C stops all nodes.
`, english.Are(len(nodes), "node"), c.Data, pages[0], strings.Join(pages, "  "), strings.Join(apis, "  "),
		strings.Join(urls, ","), file, apis[0], apis[0])
}
