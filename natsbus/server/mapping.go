package server

import (
	"strings"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
)

// A subject mapping diverts the messages that this server's own clients publish, so that this node receives
// them. It takes effect with the next message. The diverted subject is <prefix><node>.<the subject that the
// client used>.
const (
	readPrefix  = "_QUORATE_READ." // of reads and submissions
	writePrefix = "_QUORATE_WRITE."
)

// AllStores stands for the name of every store in Divert and Undivert.
const AllStores = "*"

// mapFromTheFirstMessage makes mappings apply to messages that arrive together with their client's CONNECT.
// The server decides once for each read from a socket whether to look for mappings, and at the first read it
// checks the global account, which no client of a node uses.
func mapFromTheFirstMessage(srv *natsd.Server) error {
	return srv.GlobalAccount().AddMapping(readPrefix+"unused", writePrefix+"unused")
}

// Diverted returns the subject on which this node receives a diverted request of the class.
func (s *Server) Diverted(class, subject string) string {
	if class == api.ClassWrite {
		return writePrefix + s.cfg.Name + "." + subject
	}
	return readPrefix + s.cfg.Name + "." + subject
}

// Divert has this node receive the requests of a class that its own clients send to the store. The
// server compares every message with every mapping, so there must be few.
func (s *Server) Divert(store, class string) error {
	to := store
	if store == AllStores {
		to = "{{wildcard(1)}}"
	}
	return s.Clients.account.AddMapping(s.Subjects.Of(store, class, ">"),
		s.Diverted(class, s.Subjects.Of(to, class, ">")))
}

// DivertWrites sends the writes of this node's clients to another node. It replaces a Divert of the writes to
// all stores.
func (s *Server) DivertWrites(node string) error {
	return s.Clients.account.AddMapping(s.Subjects.Of(AllStores, api.ClassWrite, ">"),
		writePrefix+node+"."+s.Subjects.Of("{{wildcard(1)}}", api.ClassWrite, ">"))
}

// Undivert ends a Divert with the same arguments.
func (s *Server) Undivert(store, class string) {
	s.Clients.account.RemoveMapping(s.Subjects.Of(store, class, ">"))
}

// Asked returns the subject that the client used, whether the request was diverted or not.
func Asked(subject string) string {
	for _, prefix := range []string{readPrefix, writePrefix} {
		if rest, ok := strings.CutPrefix(subject, prefix); ok {
			if _, asked, ok := strings.Cut(rest, "."); ok {
				return asked
			}
		}
	}
	return subject
}

// StoreOf extracts the store's name from a subject, without validating the rest.
func (s *Server) StoreOf(subject string) string {
	store, _, _ := strings.Cut(strings.TrimPrefix(subject, s.Subjects.Of("")), ".")
	return store
}
