package configsvc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Users returns the cluster's users as this node knows them.
func (s *Service) Users() *Users { return s.users.Load() }

// announceUsers publishes a new Users value and calls OnUsers, if the users or the stores that their
// patterns cover have changed. mu must be held.
func (s *Service) announceUsers() {
	m := &s.state.members
	if s.users.Load() != nil && !m.changed {
		return
	}
	next := m.table(&s.state.order)
	s.users.Store(next)
	s.cfg.OnUsers(next)
}

// UnnoticedPause is the longest pause of a node's process after which its HTTP API need not catch up with the users. If
// a node does not confirm a change of them, the reply waits this long, so that no such pause can span the change.
const UnnoticedPause = 750 * time.Millisecond

// Author is who asks for a change of the users.
type Author struct {
	User string
	Key  string // if not empty, identifies the request, whose repetition then changes nothing
}

// target is where a change of the users is appended, and the id of its event. An empty id is generated.
type target struct{ stream, eventID string }

// PutUser creates or changes a user on behalf of the author. This node must lead the config store. PutUser
// returns when the change is committed, with its position in the config store.
func (s *Service) PutUser(
	ctx context.Context, name string, r api.UserPutRequest, by Author,
) (_ *api.UserResponse, position uint64, _ *api.Error) {
	res := &api.UserResponse{Type: api.TypeUser, User: name}
	to, decided := target{userStream + name, by.Key}, false
	position, err := s.changeUsers(ctx, to, &res.Version, func(now *Users) (string, any, *api.Error) {
		old := now.Named(name)
		if err := checkUserVersion(name, old, r.ExpectedVersion); err != nil {
			return "", nil, err
		}
		c := userChange{By: by.User}
		res.Created, decided = old == nil, true
		if old != nil {
			c.Keys, c.Tokens, c.Certificates, c.Grants = old.Keys, old.Tokens, old.Certificates, old.Grants
		}
		for _, key := range r.Keys {
			if other := now.WithKey(key); other != nil && other.Name != name {
				return "", nil, api.ErrBadRequest.With("the key %s is that of user %s; each user has keys of its own",
					key, other.Name)
			}
		}
		for _, hash := range r.Tokens {
			if other := now.tokens.Get(hash); other != nil && other.Name != name {
				return "", nil, api.ErrBadRequest.With("one of the tokens is that of user %s; "+
					"each user has tokens of its own", other.Name)
			}
		}
		for _, cert := range r.Certificates {
			if other := now.certificates.Get(cert); other != nil && other.Name != name {
				return "", nil, api.ErrBadRequest.With("certificates with the name %s are user %s's; "+
					"each user has names of its own", cert, other.Name)
			}
		}
		c.Signer = r.Signer
		if r.Signer != nil && len(r.Signer.Keys) > 0 {
			c.Signer = &api.Signer{
				Issuer: r.Signer.Issuer, Audience: cmp.Or(r.Signer.Audience, api.DefaultAudience), Keys: r.Signer.Keys,
			}
			if other := now.WithSigner(c.Signer.Issuer, c.Signer.Audience); other != nil && other.Name != name {
				return "", nil, api.ErrBadRequest.With("user %s has the signer with the issuer %q and the audience "+
					"%q; choose another issuer or audience", other.Name, c.Signer.Issuer, c.Signer.Audience)
			}
		}
		if r.Certificates != nil {
			c.Certificates = r.Certificates
		}
		if r.Keys != nil {
			c.Keys = r.Keys
		}
		if r.Tokens != nil {
			c.Tokens = r.Tokens
		}
		if r.Grants != nil {
			c.Grants = r.Grants
		}
		return eventUserChanged, c, s.stillReachable(now, name, &User{Keys: c.Keys, Tokens: c.Tokens, Grants: c.Grants})
	})
	if err == nil && !decided { // a repetition
		res.Created, err = s.createsUser(ctx, to.stream, res.Version)
	}
	return res, position, err
}

// createsUser reports whether the change with this version has created its user.
func (s *Service) createsUser(ctx context.Context, stream string, version uint64) (bool, *api.Error) {
	if version == 0 {
		return true, nil
	}
	page, err := s.store.Load().ReadStream(ctx, stream, api.ReadStreamRequest{From: new(version - 1), Limit: 1})
	return err == nil && len(page.Events) > 0 && page.Events[0].Type == eventUserDeleted, err
}

// DeleteUser removes a user on behalf of the author.
func (s *Service) DeleteUser(
	ctx context.Context, name string, r api.UserDeleteRequest, by Author,
) (_ *api.UserResponse, position uint64, _ *api.Error) {
	res := &api.UserResponse{Type: api.TypeUser, User: name, Deleted: true}
	to := target{userStream + name, by.Key}
	position, err := s.changeUsers(ctx, to, &res.Version, func(now *Users) (string, any, *api.Error) {
		old := now.Named(name)
		if old == nil {
			return "", nil, api.ErrConfigNotFound.With("there is no user %q", name)
		}
		if err := checkUserVersion(name, old, r.ExpectedVersion); err != nil {
			return "", nil, err
		}
		return eventUserDeleted, userChange{By: by.User}, s.stillReachable(now, name, &User{})
	})
	return res, position, err
}

// SetAuth sets whether clients need a user, on behalf of the author.
func (s *Service) SetAuth(
	ctx context.Context, r api.AuthRequest, by Author,
) (_ *api.AuthResponse, position uint64, _ *api.Error) {
	res := &api.AuthResponse{Type: api.TypeAuth}
	var version uint64
	to, decided := target{authStream, by.Key}, false
	position, err := s.changeUsers(ctx, to, &version, func(now *Users) (string, any, *api.Error) {
		res.Required, res.NameUsers = now.Required, now.NameUsers
		if r.Required != nil {
			res.Required = *r.Required
		}
		if r.NameUsers != nil {
			res.NameUsers = *r.NameUsers
		}
		if res.Required && !s.cfg.HasAdmin && now.admins == 0 {
			return "", nil, api.ErrBadRequest.With("no user could change anything afterwards: " +
				"there is no cluster admin with a key; add one first: quorate auth add NAME --role cluster-admin")
		}
		decided = true
		return eventAuthChanged, authChange{Required: res.Required, Unnamed: !res.NameUsers, By: by.User}, nil
	})
	if now := s.Users(); !decided { // a repetition
		res.Required, res.NameUsers = now.Required, now.NameUsers
	}
	return res, position, err
}

// stillReachable refuses a change of a user that would leave no cluster admin while clients need a user.
func (s *Service) stillReachable(now *Users, name string, next *User) *api.Error {
	old := now.Named(name)
	if last := now.admins == 1 && old != nil && old.canAdminister(); !now.Required || s.cfg.HasAdmin ||
		!last || next.canAdminister() {
		return nil
	}
	return api.ErrBadRequest.With("%s is the last cluster admin with a key, and clients need a user; "+
		"add another one first", name)
}

func checkUserVersion(name string, old *User, expected *int64) *api.Error {
	actual := int64(api.ExpectNoStream)
	if old != nil {
		actual = int64(old.Version)
	}
	return checkVersion("the record of user "+name, actual, expected)
}

// changeUsers calls decide with the newest users, and appends the resulting event to the stream. Changes
// are serialized, since whether one is allowed depends on other streams too. A mutex is enough because only
// one node leads the config store.
func (s *Service) changeUsers(
	ctx context.Context, to target, version *uint64, decide func(now *Users) (string, any, *api.Error),
) (position uint64, _ *api.Error) {
	s.userTurn.Lock()
	defer s.userTurn.Unlock()
	for {
		if err := s.Catchup(ctx, api.ReadOptions{}); err != nil { // proves leadership, and sees earlier writes
			return 0, err
		}
		if to.eventID != "" {
			first, err := s.store.Load().Event(ctx, api.EventRequest{ID: to.eventID})
			if err != nil {
				return 0, err
			} else if len(first.Events) > 0 { // a repetition
				*version = first.Events[0].Version
				return first.Events[0].Position, nil
			}
		}
		now := s.Users()
		typ, change, err := decide(now)
		if err != nil {
			return 0, err
		}
		expected := int64(api.ExpectNoStream)
		if v, ok := now.versions.Lookup(to.stream); ok {
			expected = int64(v)
		}
		data, merr := json.Marshal(change)
		if merr != nil {
			return 0, api.AsError(merr)
		}
		res, aerr := s.store.Load().Append(&replica.Append{
			Stream: to.stream, Expected: expected, Events: []api.NewEvent{{ID: to.eventID, Type: typ, Data: data}},
		})
		switch {
		case aerr == nil:
			*version = res.Version
			return res.Position, nil
		case errors.Is(aerr, api.ErrWrongVersion) && ctx.Err() == nil:
			continue
		}
		return 0, aerr
	}
}
