package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/shell"
)

// session is a command's connection. It stays open until the command has ended and its error has been explained.
type session struct {
	client *client.Client
	target *target
	asked  context.CancelFunc
	info   chan *api.ClusterInfoResponse // receives the cluster's info, if available, and is then closed
}

// begin starts a session, and asks in the background which cluster it is connected to.
func (e *env) begin(cl *client.Client, t *target) {
	e.end(nil)
	ctx, cancel := context.WithCancel(e.ctx)
	info := make(chan *api.ClusterInfoResponse, 1)
	e.session = session{client: cl, target: t, asked: cancel, info: info}
	go func() { // ends with the answer, or with the session
		defer close(info)
		who, err := cl.Whoami(ctx)
		if err == nil && who.User != "" &&
			!api.May(who.Grants, api.Subject{Store: api.ClusterStore, Class: api.ClassRead, Verb: "info"}) {
			return // a refused request would look like an attempt to gain access
		}
		if res, err := cl.ClusterInfo(ctx); err == nil {
			info <- res
		}
	}()
}

// end caches which cluster answered, unless err shows that none did, and closes the connection.
func (e *env) end(err error) {
	if e.client == nil {
		return
	}
	var answered *api.Error
	if err == nil || errors.As(err, &answered) {
		select {
		case info := <-e.info:
			if info != nil {
				remember(e.target.urls, e.client.Conn().Servers(), info.Cluster)
			}
		case <-time.After(knownTimeout):
		case <-e.ctx.Done():
		}
	}
	e.asked()
	e.client.Conn().Close()
	e.session = session{}
}

// maxOthers limits the addresses cached for a cluster, whose nodes may change over time.
const maxOthers = 20

// remember caches which cluster answers at the addresses that the user named, and the cluster's other
// addresses, including those of nodes that are down.
func remember(named, servers []string, id string) {
	all, news := loadKnown(), false
	for _, text := range named {
		address := hostPort(text)
		now := cluster{ID: id, Servers: others(address, servers), Seen: time.Now().UTC().Truncate(time.Second)}
		before, is := all[address]
		same := is && before.ID == id
		if same {
			for _, server := range before.Servers {
				if !slices.Contains(now.Servers, server) && len(now.Servers) < maxOthers {
					now.Servers = append(now.Servers, server)
				}
			}
			slices.Sort(now.Servers)
		}
		if !same || !slices.Equal(before.Servers, now.Servers) || now.Seen.Sub(before.Seen) > time.Hour {
			all[address], news = now, true
		}
	}
	if news {
		all.save()
	}
}

// noStreams returns an error if no node answers under --prefix and the cluster uses another prefix, so that
// listing streams does not have to time out. The user may have mistaken --prefix for a prefix of stream
// names.
func (e *env) noStreams(store string) error {
	ours := e.client.Subjects()
	_, err := e.client.Conn().Request(ours.Read(store, "streams", ""), nil, knownTimeout)
	if !errors.Is(err, nats.ErrNoResponders) {
		return nil
	}
	real := prefixOf(e.client.Conn())
	if real == "" || real == ours.Prefix {
		return nil
	}
	return fmt.Errorf("%w; streams whose names begin with %s are listed with: quorate stream list %s --begin %s",
		otherPrefix(real, ours.Prefix), ours.Prefix, store, ours.Prefix)
}

func otherPrefix(real, given string) error {
	do := "give --prefix " + real
	if real == api.DefaultPrefix {
		do = "leave --prefix out"
	}
	return fmt.Errorf("no node answers, since the subjects of this cluster begin with %s, not with %s: %s",
		real, given, do)
}

// prefixOf returns the cluster's subject prefix, which its nodes publish through NATS service discovery, or "".
func prefixOf(nc *nats.Conn) string {
	m, err := nc.Request("$SRV.PING."+api.ServiceName, nil, knownTimeout)
	if err != nil {
		return ""
	}
	var service struct {
		Metadata map[string]string `json:"metadata"`
	}
	if json.Unmarshal(m.Data, &service) != nil {
		return ""
	}
	return service.Metadata["prefix"]
}

// suggest returns a "did you mean" hint for an unknown name. It considers only names that the user may list.
func (e *env) suggest(list func(ctx context.Context) ([]string, error), typed string) string {
	ctx, cancel := context.WithTimeout(e.ctx, knownTimeout)
	defer cancel()
	names, err := list(ctx)
	if err != nil {
		return ""
	}
	return shell.DidYouMean(typed, names)
}

// wasErased reports whether the last store of the name is known to be erased.
func (e *env) wasErased(store string) bool {
	ctx, cancel := context.WithTimeout(e.ctx, knownTimeout)
	defer cancel()
	proof, err := e.client.StoreErased(ctx, store, api.StoreErasedRequest{ListOnly: true})
	return err == nil && proof.Later == 0
}

func (e *env) stores(ctx context.Context) ([]string, error) {
	records, err := e.client.Stores(ctx)
	names := make([]string, len(records))
	for i := range records {
		names[i] = records[i].Store
	}
	return names, err
}

func (e *env) subscriptions(store string) func(ctx context.Context) ([]string, error) {
	return func(ctx context.Context) ([]string, error) {
		list, err := e.client.Store(store).Subscriptions(ctx)
		names := make([]string, len(list))
		for i := range list {
			names[i] = list[i].Name
		}
		return names, err
	}
}
