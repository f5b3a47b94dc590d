package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
)

type clusterBalanceCmd struct {
	clientFlags
	Plan bool `help:"Show which leaderships and replicas would move, and move none."`
}

func (c *clusterBalanceCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Balance(ctx, api.BalanceRequest{Plan: c.Plan})
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			defer printZoneRisks(w, res.ZoneRisks)
			defer printReplicaMoves(w, res)
			if len(res.Moves) == 0 && res.Replicas == 0 {
				fmt.Fprintln(w, "leaderships are spread; nothing moves")
			}
			if len(res.Moves) == 0 {
				return
			}
			fmt.Fprintln(w, "STORE\tFROM\tTO\tWHY")
			for _, m := range res.Moves {
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", m.Store, m.From, m.To, m.Why)
			}
			if res.Homes > 0 {
				fmt.Fprintf(w, "\nanother home for %s in all; none of them wakes\n",
					english.Count(res.Homes, "sleeping store"))
			}
			if res.Reason != "" {
				fmt.Fprintf(w, "\nnone moves now: %s\n", res.Reason)
			}
		})
	})
}

// listedMoves is the largest number of stores whose replica moves are listed individually.
const listedMoves = 50

func printReplicaMoves(w io.Writer, res *api.BalanceResponse) {
	if res.Replicas == 0 {
		return
	} else if len(res.Moves) > 0 {
		fmt.Fprintln(w)
	}
	fmt.Fprintln(w, "REPLICAS OF\tFROM\tTO\tWHY")
	more := res.Replicas
	for _, m := range res.ReplicaMoves[:min(len(res.ReplicaMoves), listedMoves)] {
		why := "to even out the nodes"
		more -= len(m.To)
		if m.Zones {
			why = "too many are in one zone"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", m.Store, strings.Join(m.From, ","), strings.Join(m.To, ","), why)
	}
	if more > 0 {
		fmt.Fprintf(w, "and %d more\n", more)
	}
	switch all := english.Count(res.Replicas, "replica"); {
	case res.ReplicaReason != "":
		fmt.Fprintf(w, "\n%s to move; %s\n", all, res.ReplicaReason)
	case res.Planned:
		fmt.Fprintf(w, "\n%s would move\n", all)
	default:
		fmt.Fprintf(w, "\nmoving %s in the background; quorate cluster info shows the progress\n", all)
	}
}

// printZoneRisks lists the zone risks that no move of replicas can remove.
func printZoneRisks(w *tabwriter.Writer, risks []api.ZoneRisk) {
	for _, risk := range risks {
		fmt.Fprintf(w, "no move can change that %s\n", risk.Text())
	}
	if len(risks) > 0 {
		fmt.Fprintln(w, "for the causes, see", documentURL("docs/operations/zones.md#zones-at-risk"))
	}
}

type clusterAlertsCmd struct{ clientFlags }

func (c *clusterAlertsCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Alerts(ctx)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			if res.By == "" {
				fmt.Fprintln(w, "no node is monitoring the cluster, because the store config has no leader; "+
					"this is only what the answering node knows, and quorate health shows which nodes are down")
			}
			if len(res.Alerts) == 0 {
				fmt.Fprintln(w, "there are no alerts")
			}
			for _, a := range res.Alerts {
				fmt.Fprintf(w, "%s\t%s\tsince %s\t%s\n", a.Kind, a.Subject, a.Since.Format(time.DateTime), a.Text)
				if len(a.Stores) > 0 {
					fmt.Fprintf(w, "\t\t\t%s\n", strings.Join(a.Stores, ", "))
				}
			}
			fmt.Fprintln(w, "\nThresholds at which alerts are raised, in seconds, percent or as a factor:")
			for _, kind := range slices.Sorted(maps.Keys(res.Thresholds)) {
				fmt.Fprintf(w, "  %s\t%s\n", kind, strconv.FormatFloat(res.Thresholds[kind], 'f', -1, 64))
			}
		})
	})
}

type watchAlertsCmd struct{ clientFlags }

func (c *watchAlertsCmd) Run(e *env) error {
	return c.watch(e, api.ClusterStore+".event.alert.>", func(raw []byte) string {
		var a api.AlertEvent
		json.Unmarshal(raw, &a)
		line := fmt.Sprintf("%s  %s %s: %s", a.Time.Format(time.RFC3339), a.Kind, a.State, a.Subject)
		if a.State == "raised" { // a cleared alert needs no advice
			line += ": " + a.Text
		}
		return line
	})
}
