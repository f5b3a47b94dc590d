package clients

import (
	"fmt"
	"html"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// This file has the helpers that the console's tests share.

// markup is a name that must be shown as plain text. It is also used as a stream name, so it has no space and no >.
const markup = "\"'<img/src=x/onerror=alert(1)//\u202e$(id)&amp;"

// fillShop creates the store shop. Its oldest ten events are the interesting ones, and "more" events follow
// them. The subscription mailer has events 5 to 7 parked, 8 in flight and 9 postponed.
func fillShop(t *testing.T, c *testcluster.Cluster, cl *client.Client, more int) *client.Store {
	ctx, ok := t.Context(), e2e.Succeeds(t)
	c.CreateStore(cl, "shop")
	shop, lastWeek, seven := cl.Store("shop"), time.Now().AddDate(0, 0, -7), []string{"customer:7"}
	ok(shop.AppendSeveral(ctx, []api.NewEvent{
		{Stream: "order-1", Type: "OrderPlaced", ID: "the-first", Tags: seven, Data: []byte(`{"tea":"Green Sencha"}`)},
		{Stream: "order-1", Type: "OrderCancelled", Tags: seven},
		{Stream: "order-2", Type: "OrderCancelled", Tags: seven, Time: &lastWeek},
		{
			Stream: "order-3", Type: "OrderCancelled", Tags: []string{"customer:70"},
			ID: "cloud", Metadata: []byte(`{"ce-source":"/till"}`),
		},
		{
			Stream:   "mail-1200",
			Type:     "MailAsked",
			Tags:     []string{"mail"},
			Metadata: []byte(`{"causation-id":"the-first"}`),
		},
		{
			Stream:   "mail-1201",
			Type:     "MailAsked",
			Tags:     []string{"mail"},
			Metadata: []byte(`{"causation-id":"cloud","ce-source":"/till"}`),
		},
		{
			Stream:     markup,
			Type:       markup + ">",
			ID:         markup,
			Tags:       []string{"mail", markup + "><b>"},
			DataBase64: []byte("</pre><script>alert(1)</script>" + markup + strings.Repeat("x", 1_000_000)),
		},
		{Stream: "mail-1202", Type: "MailAsked", Tags: []string{"mail"}},
		{Stream: "mail-1203", Type: "MailAsked", Tags: []string{"mail"}},
		{Stream: "mail-1204", Type: "MailAsked", Tags: []string{"mail"}, DataBase64: []byte("\x89PNG\r\n\x1a\n\x00")},
	}))
	ok(shop.PutSnapshot(ctx, "order-1", api.SnapshotPutRequest{Data: []byte(`{"state":"kept"}`)}))
	for n := 0; n < more; {
		events := make([]api.NewEvent, min(more-n, 5000))
		for i := range events {
			events[i] = api.NewEvent{
				Stream: fmt.Sprint("cart-", n/120), Type: "ItemAdded", Data: fmt.Appendf(nil, `{"n":%d}`, n),
			}
			n++
		}
		ok(shop.AppendSeveral(ctx, events))
	}
	mailer, mails := shop.Subscription("mailer"), client.Select(api.QueryItem{Tags: []string{"mail"}})
	ok(mailer.Create(ctx, api.SubscriptionConfig{Query: &mails, AckWaitMS: api.MaxAckWait, Description: markup}))
	for got := 0; got < 5; {
		res, err := mailer.Fetch(ctx, 5-got, time.Second)
		ok(nil, err)
		got += len(res.Events)
	}
	ok(mailer.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{5, 6}, Park: true, Reason: "no such mailbox"}))
	ok(mailer.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{7}, Park: true, Reason: markup + ">"}))
	ok(mailer.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{9}, LaterMS: api.Delays{api.MaxLater}}))
	return shop
}

// captures returns what the pattern's group matches in a page, as text.
func captures(pattern, page string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1) {
		all = append(all, html.UnescapeString(m[1]))
	}
	return all
}
