package cli

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"
)

// examples holds the examples that --help shows for each command, in the order in which a new user needs them.
var examples = map[string]string{
	"server":              `server --name n1 --data /var/lib/quorate --expect 3 --listen 10.0.0.1 --cluster-listen 10.0.0.1 --raft-listen 10.0.0.1 --join 10.0.0.2 --join 10.0.0.3`,
	"dev":                 `dev --port-offset 100`,
	"health":              `health 10.0.0.1:8222`,
	"store create":        `store create orders --description 'all that is sold' --max-bytes 10GB`,
	"store list":          `store list; store list --usage 'tenant-*' --sort bytes --limit 10; store list --usage --csv`,
	"store info":          `store info orders`,
	"store update":        `store update orders --max-appends-per-second 200`,
	"store delete":        `store delete orders`,
	"store erase":         `store erase tenant-7; store erase --deleted tenant-7`,
	"store erased":        `store erased tenant-7 --wait 1m`,
	"stream list":         `stream list orders --begin order-`,
	"stream info":         `stream info orders order-42`,
	"stream delete":       `stream delete orders order-42`,
	"stream truncate":     `stream truncate orders order-42 100`,
	"stream metadata":     `stream metadata orders order-42 --max-age 90d`,
	"append":              `append orders order-42 OrderPlaced '{"total":12}' --expected-version none`,
	"read":                `read orders order-42; read orders --type OrderPlaced --since 1d --follow; read 'tenant-*' --follow --from-end`,
	"snapshot put":        `snapshot put orders order-42 7 '{"total":12}'`,
	"subscription update": `subscription update orders mail --backoff 1s --max-attempts 20`,
	"subscription create": `subscription create orders mail --type OrderPlaced`,
	"schema put":          `schema put shop events.json --store 'tenant-*'; schema put shop events.yaml --plan; schema put trial events.json --store tenant-7 --warn`,
	"schema check":        `schema check 'tenant-*' events.json`,
	"schema get":          `schema get shop; schema get shop 3; schema get --store tenant-7 --types`,
	"view run":            `view run shop orders.sql --database postgres://app@127.0.0.1/shop; view run 'tenant-*' usage.sql --database postgres://app@127.0.0.1/billing`,
	"view rebuild":        `view rebuild shop orders.sql --database postgres://app@127.0.0.1/shop`,
	"console":             `console; console --page localhost:8222`,
	"feed":                `feed shop --to nats://hub --stream SHOP; feed shop --to https://example.com/hooks --secret-file webhook.secret; feed 'tenant-*' --to nats://hub --stream TENANTS`,
	"backup":              `backup orders orders.backup; backup --continue orders.backup; backup --all backups --keep 14 --expect-every 24h; backup --all s3://bucket/prod --follow --keep-for 14d`,
	"restore":             `restore orders-again orders.backup; restore orders-then orders.backup --up-to '2026-12-23 14:00'; restore --all s3://bucket/prod; restore acme-then s3://bucket/prod --from tenant-acme --up-to '2026-12-23 14:00'`,
	"store copy":          `store copy orders orders-test; store copy orders orders-then --up-to '2026-12-23 14:00'`,
	"export":              `export orders orders.ndjson`,
	"import":              `import shop orders.ndjson`,
	"config apply":        `config apply '[{"store":"a","put":{}},{"store":"b","put":{}}]'; config apply changes.json`,
	"config changes":      `config changes --follow`,
	"cluster info":        `cluster info --server nats://10.0.0.1:4222`,
	"cluster transfer":    `cluster transfer orders --to n2`,
	"cluster add":         `cluster add n4`,
	"cluster remove":      `cluster remove n4 --plan`,
	"auth init":           `auth init > admin.pub`,
	"auth secret":         `auth secret --out cluster.secret`,
	"auth add":            `auth add shop --role writer --store orders; auth add till --role reader --store 'tenant-*' --token; auth add signup --role provisioner --store 'tenant-*'; auth add web --role writer --store 'tenant-*' --new-signer`,
	"auth grant":          `auth grant shop --role reader --store bills`,
	"auth rotate":         `auth rotate shop; auth rotate web --new-signer`,
	"auth sign":           `auth sign web.key --role stream-reader --store tenant-42 --stream cart-7 --for 10m`,
	"watch alerts":        `watch alerts`,
	"verify":              `verify orders; verify --all --quiet`,
	"recover":             `recover --data /var/lib/quorate --lost n2,n3`,
	"completion":          `completion bash`,
}

// addExamples adds the examples to the commands' help.
func addExamples(k *kong.Kong) error {
	for _, node := range k.Model.Leaves(false) {
		lines := examples[strings.TrimPrefix(node.FullPath(), k.Model.Name+" ")]
		if lines == "" {
			continue
		}
		if node.Detail != "" {
			node.Detail += "\n\n"
		}
		node.Detail += "For example:\n"
		for line := range strings.SplitSeq(lines, "; ") {
			node.Detail += "\n    quorate " + line
		}
	}
	return nil
}

// helpOf returns the help of a flag or an argument, with its default where nothing else shows it.
func helpOf(v *kong.Value) string {
	shown := *v
	if v.HasDefault && v.Default != "" && (v.Flag == nil || v.Tag.PlaceHolder != "") &&
		!strings.Contains(v.Help, "Default:") && !strings.Contains(v.Help, "left out") {
		shown.Help = fmt.Sprintf("%s Default: %s.", v.Help, v.Default)
	}
	return kong.DefaultHelpValueFormatter(&shown)
}
