package quoratetest_test

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/quoratetest"
)

func TestUsersOutliveARestart(t *testing.T) {
	c := quoratetest.StartCluster(t, 3, quoratetest.WithPrefix("x"), quoratetest.WithStores("shop"),
		quoratetest.WithUser("till", quoratetest.Grant(api.Writer, "shop")))
	appendAt(t, c.As("till").Store("shop"), 0)
	c.Restart(c.Nodes()...)
	appendAt(t, c.As("till").Store("shop"), 1)
	if _, err := nats.Connect(c.URL()); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("a client without a user: %v", err)
	}
	nc, err := nats.Connect(c.URL(), c.Login("till"))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	for want, cl := range map[string]*client.Client{
		"till": client.New(nc, client.WithPrefix("x")), api.AdminUser: c.Client(),
	} {
		if who, err := cl.Whoami(t.Context()); err != nil || who.User != want || !who.Required {
			t.Errorf("%s is %+v, %v", want, who, err)
		}
	}
}

func TestTheManualShowsTestWalls(t *testing.T) {
	source, err := os.ReadFile("walls_test.go")
	manual, merr := os.ReadFile("../docs/guides/testing-your-program.md")
	if err := errors.Join(err, merr); err != nil {
		t.Fatal(err)
	}
	if test := string(source[strings.Index(string(source),
		"func TestWalls"):]); !strings.Contains(string(manual), test) {
		t.Error("docs/guides/testing-your-program.md does not show TestWalls as it is")
	}
}
