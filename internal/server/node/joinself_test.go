package node

import (
	"context"
	"errors"
	"net/netip"
	"testing"
)

func TestJoinsItself(t *testing.T) {
	names := map[string]string{"localhost": "127.0.0.1", "shop1": "10.0.0.1", "shop2": "10.0.0.2"}
	find := func(_ context.Context, host string) ([]netip.Addr, error) {
		if ip := names[host]; ip != "" {
			host = ip
		}
		a, err := netip.ParseAddr(host)
		if err != nil {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{a}, nil
	}
	own := []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("10.0.0.1")}
	rows := []struct {
		name, listen string
		join         []string
		want         bool
	}{
		{"nobody", "127.0.0.1:6222", nil, false},
		{"itself", "127.0.0.1:6222", []string{"127.0.0.1:6222"}, true},
		{"itself by a name, and once more", "10.0.0.1:6222",
			[]string{"shop1:6222", "nats-route://u:p@10.0.0.1:6222"}, true},
		{"on all addresses", "0.0.0.0:6222", []string{"shop1:6222", "localhost:6222"}, true},
		{"as it is advertised", "0.0.0.0:6222", []string{"outside.example:6222"}, true},
		{"another port", "127.0.0.1:6222", []string{"127.0.0.1:6223"}, false},
		{"another address of the machine", "127.0.0.1:6222", []string{"10.0.0.1:6222"}, false},
		{"another machine", "0.0.0.0:6222", []string{"shop1:6222", "shop2:6222"}, false},
		{"a name that is not known", "0.0.0.0:6222", []string{"shop3:6222"}, false},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			c := Config{ClusterListen: r.listen, ClusterAdvertise: "outside.example:0", Join: r.join}
			if got := c.joinsItself(context.Background(), find, own); got != r.want {
				t.Errorf("got %v, want %v", got, r.want)
			}
		})
	}
}
