package cli

import (
	"testing"

	"github.com/quorate/quorate/api"
)

func TestConsoleURL(t *testing.T) {
	for _, row := range []struct{ at, node, ticket, want string }{
		{"", "http://127.0.0.1:8222", "", "http://127.0.0.1:8222/console/"},
		{"", "https://[::]:8222", "n1.X", "https://n1.example:8222/console/sign-in?ticket=n1.X"},
		{"localhost:9000", "", "", "http://localhost:9000/console/"},
		{"https://ops.example/n1/console/events?store=a", "http://[::]:8222", "", "https://ops.example/n1/console/"},
		{"nats://n1", "http://127.0.0.1:8222", "", ""},
		{"", "", "n1.X", ""},
	} {
		got, err := consoleURL(row.at, &api.TicketResponse{URL: row.node, Ticket: row.ticket}, "tls://n1.example:4222")
		if got != row.want || (err != nil) != (got == "") {
			t.Errorf("%+v: got %q, %v", row, got, err)
		}
	}
}
