package feed

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/internal/sink"
)

func configOf(t *testing.T, members string) (c streamConfig) {
	must(t, json.Unmarshal([]byte("{"+members+"}"), &c))
	return c
}

func TestSettingsAreJudged(t *testing.T) {
	for members, want := range map[string]string{
		`"retention":"workqueue","max_age":5,"allow_msg_ttl":true,"sealed":false`: "[] <nil>",
		`"new":false,"newer":0,"newest":{}`:                                       "[] <nil>",
		`"new":true,"retention":"sampled"`:                                        `[new=true retention="sampled"] <nil>`,
		`"subject_delete_marker_ttl":1000`:                                        "writes delete markers",
		`"sources":[{"name":"A"}]`:                                                "from other streams",
		`"subject_transform":{"src":"SHOP.>","dest":"a.>"}`:                       "[] <nil>",
		`"subject_transform":{"src":">","dest":"a.>"}`:                            `[subject_transform from ">"`,
		`"subject_transform":{"src":"SHOP.*","dest":"SHOP"}`:                      "that a feed purges",
	} {
		c := configOf(t, members)
		if got := fmt.Sprintln(c.judge("SHOP", "shop")); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", members, got, want)
		}
	}
}

// TestEverySettingOfTheServerIsJudged fails when an upgrade of nats-server adds a setting.
func TestEverySettingOfTheServerIsJudged(t *testing.T) {
	for field := range reflect.TypeFor[server.StreamConfig]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if _, safe := safeSettings[name]; !safe && harmfulSettings[name] == "" && name != "subject_transform" {
			t.Errorf("%s is listed neither as safe nor as harmful", name)
		}
	}
}

func TestAnUpdateKeepsUnknownSettings(t *testing.T) {
	c := configOf(t, `"new":{"n":9007199254740993},"metadata":{"team":"a"}`)
	got, err := json.Marshal(c.with([]string{"SHOP"}, map[string]string{keyStore: "shop"}))
	if want := `{"metadata":{"quorate.store":"shop","team":"a"},"new":{"n":9007199254740993},"subjects":["SHOP"]}`; err != nil ||
		string(got) != want {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestAnUnknownSettingStopsOnlyANewFeed(t *testing.T) {
	var log strings.Builder
	s := &stream{JetStream: &JetStream{Monitor: &sink.Monitor{Log: slog.New(slog.NewTextHandler(&log, nil))}}}
	if s.tolerate("new=true", false) == nil {
		t.Error("a new stream is accepted")
	}
	must(t, s.tolerate("new=true", true))
	must(t, s.tolerate("new=true", true))
	if strings.Count(log.String(), "new=true") != 1 {
		t.Errorf("want one warning, got %s", &log)
	}
}
