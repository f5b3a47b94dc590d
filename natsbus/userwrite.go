package natsbus

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/signing"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// userWrite changes who may use the cluster. The config store's leader carries it out.
type userWrite struct {
	*configurator
	verb string
	name string
	userOrder
	put  api.UserPutRequest
	drop api.UserDeleteRequest
	auth api.AuthRequest
}

// userOrder is the request as one node forwards it to another.
type userOrder struct {
	Request json.RawMessage `json:"request"`
	By      string          `json:"by,omitempty"`  // the user who sent the request
	Key     string          `json:"key,omitempty"` // see configsvc.Author
}

// userWrite decodes a change of users.
func (co *configurator) userWrite(r *request) (*write, *api.Error) {
	u := &userWrite{configurator: co, verb: r.subject.Verb, name: r.subject.Name, userOrder: userOrder{
		Request: r.msg.Data, By: r.asker.Name,
	}}
	w := co.slowWrite(nil, u.carryOut)
	w.Payload = func() ([]byte, error) {
		raw := bytes.TrimSpace(bytes.TrimPrefix(u.Request, []byte("\ufeff"))) // the request is embedded as a JSON value
		if len(raw) == 0 {
			raw = []byte("{}")
		}
		return json.Marshal(userOrder{Request: raw, By: u.By, Key: u.Key})
	}
	err := u.decode(r)
	if key := form.IdempotencyKey(r.msg); key != "" {
		u.Key = fingerprint(r, u.By+" "+key, &struct {
			Put  api.UserPutRequest
			Drop api.UserDeleteRequest
			Auth api.AuthRequest
		}{u.put, u.drop, u.auth})
		w.keyed = co.backend.Load().Directory.CheckUpgraded("") == nil
	}
	switch u.verb {
	case "user_put":
		return w.of(u.put), err
	case "user_delete":
		return w.of(u.drop), err
	}
	return w.of(u.auth), err
}

func (w *userWrite) decode(r *request) (err *api.Error) {
	if r.forwarded {
		if err := json.Unmarshal(r.msg.Data, &w.userOrder); err != nil {
			return api.ErrBadRequest.With("a request about users as another node forwards it: %v", err)
		}
	}
	if w.verb == "auth" {
		if err := r.checkNoName(); err != nil {
			return err
		}
		return api.Unmarshal(w.Request, &w.auth)
	}
	if w.name == "" {
		return api.ErrBadName.With("the user's name is missing; put it after the verb: %s.<user>", r.asked)
	}
	if err := api.CheckUserName(w.name); err != nil {
		return err
	}
	if w.verb == "user_delete" {
		w.Request, err = decodeExpecting(r, w.Request, &w.drop, &w.drop.ExpectedVersion)
		return err
	}
	if w.Request, err = decodeExpecting(r, w.Request, &w.put, &w.put.ExpectedVersion); err != nil {
		return err
	}
	if u := (configsvc.User{Grants: w.put.Grants}); u.Has(api.Backup) {
		if err := w.backend.Load().Directory.CheckUpgraded("the role backup"); err != nil {
			return err
		}
	}
	for _, key := range w.put.Keys {
		if !signing.IsUserKey(key) && !signing.IsAccountKey(key) {
			return api.ErrBadRequest.With("%.80q is not the public Ed25519 key of a NATS user or account; "+
				"such a key begins with U or A, and the secret one never leaves its owner", key)
		}
	}
	if err := w.put.Check(); err != nil || w.put.Signer == nil {
		return err
	}
	for i, key := range w.put.Signer.Keys {
		if err := signing.CheckKey(key); err != nil {
			return api.ErrBadRequest.With("signer.keys[%d]: %v", i, err)
		}
	}
	return nil
}

func (w *userWrite) carryOut(ctx context.Context) (any, *api.Error) {
	be := w.backend.Load()
	var res interface{ Warn(string) }
	var position uint64
	by := configsvc.Author{User: w.By, Key: w.Key}
	var err *api.Error
	switch w.verb {
	case "user_put":
		res, position, err = be.Config.PutUser(ctx, w.name, w.put, by)
	case "user_delete":
		res, position, err = be.Config.DeleteUser(ctx, w.name, w.drop, by)
	default:
		res, position, err = be.Config.SetAuth(ctx, w.auth, by)
	}
	if err != nil {
		return nil, err
	}
	nodes := be.Directory.Voters()
	unnoticed := time.After(configsvc.UnnoticedPause)
	done := w.carriedOut(ctx, w.others(), position) // includes reader nodes, since they authenticate clients too
	if missing := slices.DeleteFunc(slices.Clone(be.Directory.Members()), func(id string) bool {
		return slices.Contains(done, id)
	}); len(missing) > 0 {
		res.Warn("the change has not reached " + strings.Join(names(missing), ", ") +
			"; such a node may admit the same clients as before, until it is back in the cluster")
		select {
		case <-unnoticed:
		case <-ctx.Done():
		}
	}
	done = slices.DeleteFunc(done, func(id string) bool { return !slices.Contains(nodes, id) })
	if len(done) <= len(nodes)/2 {
		return nil, api.ErrTimeout.With("it is written, and every node will follow, but %d of the %d nodes have; "+
			"until a node has, it lets clients in as before", len(done), len(nodes))
	}
	return res, nil
}

// whoami describes the user who sent the request.
func (r *request) whoami() *api.WhoamiResponse {
	be := r.at.backend.Load()
	who := &api.WhoamiResponse{
		Reply:      api.Reply{Type: api.TypeWhoami},
		User:       r.asker.Name,
		Grants:     []api.Grant{},
		Required:   be.Config.Users().Required,
		Cluster:    be.Directory.ClusterID(),
		Recoveries: be.Directory.Recoveries(),
		Time:       time.Now().UTC().Truncate(time.Microsecond),
		Started:    r.at.started.UTC().Truncate(time.Microsecond),
	}
	who.Reserved = be.Config.Catalogue.Reserved()
	who.Origin, _ = be.Config.Catalogue.Origin(r.at.ctx) // an unreadable state is reported as a damaged replica
	if r.asker != server.NoUser {
		who.Grants = append(who.Grants, r.asker.Grants...)
	}
	return who
}

// requireUsers implements Bus.RequireUsers.
func (co *configurator) requireUsers(ctx context.Context) error {
	be, required := co.backend.Load(), true
	w := &userWrite{
		configurator: co,
		verb:         "auth",
		userOrder:    userOrder{By: api.AdminUser},
		auth:         api.AuthRequest{Required: &required},
	}
	return watch.Poll(ctx, 250*time.Millisecond, func() bool {
		if s, open := be.Stores.Get(api.ConfigStore); open && s.Leadership().Role == raftnode.Serving &&
			!be.Config.Users().Decided {
			try, cancel := context.WithTimeout(ctx, writeTimeout)
			defer cancel()
			if _, err := w.carryOut(try); err != nil && !errors.Is(err, api.ErrTimeout) {
				co.log.Debug("it is not saved yet that clients need a user", "error", err)
			}
		}
		return be.Config.Users().Decided
	})
}
