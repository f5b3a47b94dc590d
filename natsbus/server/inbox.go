package server

import (
	"fmt"
	"strings"
)

// ImportedInbox is the prefix of the reply subjects of requests from users' accounts. The server generates
// these subjects, and forwards replies on them to the requesting account.
const ImportedInbox = "_R_."

// inboxes returns the allowed prefixes of reply subjects. Each consists of whole tokens and ends with a dot.
func inboxes(more []string, prefix string) ([]string, error) {
	all := []string{"_INBOX."}
	for _, inbox := range more {
		inbox = strings.TrimSuffix(inbox, ".") + "."
		// An inbox above the subject prefix is as bad as one below it: a reply to acme.es.orders.event.a
		// would be mistaken for an event.
		if strings.HasPrefix(inbox, ".") || strings.Contains(inbox, "..") || strings.ContainsAny(inbox, "*> \t\r\n") ||
			strings.HasPrefix(inbox, "$") || strings.HasPrefix(inbox, prefix+".") ||
			strings.HasPrefix(prefix+".", inbox) {
			return nil, fmt.Errorf("--inbox-prefix %q is not a prefix for replies; "+
				"give what your clients' inboxes begin with, as in _INBOX_acme: tokens without wildcards, "+
				"neither under %s nor above it, and not beginning with $", strings.TrimSuffix(inbox, "."), prefix)
		}
		all = append(all, inbox)
	}
	return all, nil
}

// IsInbox reports whether a reply may be sent to the subject. The service may publish anywhere; its
// callers may not, so it must not write where a caller tells it to.
func (s *Server) IsInbox(reply string) bool {
	for _, prefix := range s.cfg.inboxes {
		if rest, ok := strings.CutPrefix(reply, prefix); ok && rest != "" && !strings.ContainsAny(rest, "*> \t\r\n") {
			return true
		}
	}
	return false
}

// MayReply reports whether a request's reply subject is an inbox, if it has one. Any other
// request cannot even be refused with a reply, so it is counted and logged.
func (s *Server) MayReply(subject, reply string) bool {
	if reply == "" || s.IsInbox(reply) {
		return true
	}
	if n := s.refused.Add(1); n == 1 || n%1000 == 0 {
		s.cfg.Logger.Warn("a request was refused: its reply subject is not an inbox",
			"subject", subject, "reply", reply, "refused", n,
			"hint", "use your client's request call, or start the server with --inbox-prefix")
	}
	return false
}

// RefusedReplies counts the requests whose reply subject was not an inbox.
func (s *Server) RefusedReplies() uint64 { return s.refused.Load() }

// Inboxes returns what reply subjects may begin with. Do not change the list.
func (s *Server) Inboxes() []string { return s.cfg.inboxes }
