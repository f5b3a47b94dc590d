package natsbus

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/server"
)

// A ticket signs a user in at the console once. The node that has issued it keeps it in memory, and the
// ticket begins with that node's name, so that any other node can ask for it.
const (
	ticketLife     = 2 * time.Minute
	ticketsPerUser = 16
)

var errTicket = errors.New("the ticket is used, too old, or of another cluster")

// issueTicket replies to es.config.read.ticket.
func (rs *reads) issueTicket(r *request) {
	if !r.decode(new(struct{})) {
		return
	}
	res := &api.TicketResponse{Type: api.TypeTicket, Node: rs.name, URL: rs.backend.Load().URL}
	if pass := rs.server.PassOf(r.asker); pass != nil {
		res.User, res.ValidMS = pass.User, ticketLife.Milliseconds()
		res.Ticket = rs.name + "." + rs.tickets.Add(pass.User, pass, time.Now())
	}
	r.reply(res, nil)
}

func (n *node) onTicket(secret []byte) (any, error) {
	if pass, ok := n.tickets.Take(string(secret), time.Now()); ok {
		return pass, nil
	}
	return nil, errTicket
}

// Redeem consumes a ticket, and returns the pass of its user, or nil. It may be called once Serve has
// returned.
func (b *Bus) Redeem(ctx context.Context, ticket string) (pass *server.Pass) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	issuer, secret, _ := strings.Cut(ticket, ".")
	members, _ := b.node.backend.Load().Directory.Nodes()
	for _, m := range members {
		if m.Name != issuer {
			continue
		}
		if raw, err := b.Peers.Ask(ctx, m.ServerID, askTicket, []byte(secret)); err == nil &&
			json.Unmarshal(raw, &pass) == nil {
			return pass
		}
	}
	return nil
}
