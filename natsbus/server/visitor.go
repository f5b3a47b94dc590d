package server

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// Pass records which user a visitor of the console or the HTTP API has proved to be. It is valid while the
// user still has all of these credentials. It contains no secret and no rights: each connection gets the
// user's current rights.
type Pass struct {
	User         string   `json:"user"`
	Keys         []string `json:"keys,omitempty"`
	Tokens       []string `json:"tokens,omitempty"` // hashes
	Certificates []string `json:"certificates,omitempty"`
}

// PassOf returns the pass of a user who has sent a request, or nil. The node does not know which credential
// the user connected with, so the pass depends on all of them.
func (s *Server) PassOf(a *Asker) *Pass {
	if a.Name == api.AdminUser {
		return &Pass{User: a.Name, Keys: s.login.admins}
	}
	if users := s.Users(); users != nil {
		if u := users.Named(a.Name); u != nil {
			return &Pass{u.Name, u.Keys, u.Tokens, u.Certificates}
		}
	}
	return nil
}

// PassWith returns the pass of the user who has the token, or nil.
func (s *Server) PassWith(token string) *Pass {
	if users := s.Users(); users != nil && token != "" {
		if u := users.WithToken("", token); u != nil {
			return &Pass{User: u.Name, Tokens: []string{fmt.Sprintf("%x", sha256.Sum256([]byte(token)))}}
		}
	}
	return nil
}

// Visit opens an in-process connection that sends requests like any other client: as the user of the pass,
// or without credentials if p is nil. The error is nats.ErrAuthorization if the pass is not valid.
func (s *Server) Visit(p *Pass) (*nats.Conn, error) { return s.visit(p, "visitor") }

// visitorOf followed by a store is the name of a connection that VisitFor has opened.
const visitorOf = "visitor of "

// VisitFor is Visit for the requests to one store. The connection's backlog holds up only that store.
func (s *Server) VisitFor(p *Pass, store string) (*nats.Conn, error) {
	return s.visit(p, visitorOf+store)
}

func (s *Server) visit(p *Pass, name string) (*nats.Conn, error) {
	options := []nats.Option{
		nats.InProcessServer(s.NATS), nats.Name(name), nats.NoReconnect(), nats.Timeout(startTimeout),
	}
	if p != nil {
		// The login would close the connection without giving a reason.
		if !p.isAdmin(s.login.admins) && p.holder(s.Users()) == nil {
			return nil, nats.ErrAuthorization
		}
		once := rand.Text()
		s.login.visits.Store(once, p)
		defer s.login.visits.Delete(once)
		options = append(options, nats.UserInfo(p.User, once))
	}
	return nats.Connect("", options...)
}

// passOf returns the pass of a connection that Visit opens, or nil.
func (l *login) passOf(c natsd.ClientAuthentication) *Pass {
	if p, ok := l.visits.Load(c.GetOpts().Password); ok && inProcess(c) {
		return p.(*Pass)
	}
	return nil
}

// isAdmin reports whether the pass belongs to one of the admin keys that this node was started with.
func (p *Pass) isAdmin(keys []string) bool {
	return p != nil && p.User == api.AdminUser && len(p.Keys) > 0 && includes(keys, p.Keys)
}

// holder returns the user of the pass, or nil if the pass is not valid any more.
func (p *Pass) holder(users *configsvc.Users) *configsvc.User {
	if users == nil {
		return nil
	}
	if u := users.Named(p.User); u != nil && includes(u.Keys, p.Keys) && includes(u.Tokens, p.Tokens) &&
		includes(u.Certificates, p.Certificates) {
		return u
	}
	return nil
}
