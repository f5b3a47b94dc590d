package sinks

import (
	"encoding/csv"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// A releasedTable has the columns that a release prints. Scripts read them by position, so a new column goes
// at the end, and the expected lines in these tests may only be extended.
type releasedTable struct {
	command string
	heading string // the columns, separated by commas
	row     string // a regular expression for each cell of one row, separated by commas
}

const (
	dateCell = `\d{4}-\d\d-\d\d.*`
	nodeCell = `n\d`
)

func TestColumnsKeepTheirPlaces(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.New(t, 3)
		for i, n := range c.Nodes {
			n.Flags("--zone", e2e.ZoneOf(i))
		}
		c.StartAll()
		s := e2e.NewSleepers(t, c)
		fillTables(s)
		for _, table := range []releasedTable{
			{"auth list", "USER,IS,KEYS,TOKENS,CHANGED,BY", "ann,.*reader.*,1,0," + dateCell + ",.*"},
			{"cluster info", "NODE,UP,VERSION,RAFT,MEMBER,REPLICAS,ZONE", `n1,true,\d+\.\d+\..+,.+:\d+,n1~\w+,\d+,a`},
			{
				"cluster leaders", "STORE,LEADER,TERM,SINCE,MEMBERS,ELECTIONS,PREVIOUS,REASON",
				`shop,n1,\d+,.+,n1.n2.n3,\d+,n2,transfer`,
			},
			{"cluster leaders", "NODE,UP,LEADS", `n1,true,\d+`},
			{"cluster balance --plan", "STORE,FROM,TO,WHY", ".+,n1," + nodeCell + ",.+"},
			{"cluster balance --plan", "REPLICAS OF,FROM,TO,WHY", "single.+,n1," + nodeCell + ",.+"},
			{
				"config history shop", "VERSION,TIME,CHANGE,INCARNATION,REPLICAS ON,OPTIONS",
				"0," + dateCell + ",.*reated,1,.+,.*tea.*",
			},
			{"snapshot list shop order", "VERSION,TYPE,TIME,BYTES", "1,Sum," + dateCell + ",2"},
			{"store erased", "STORE,UP TO INCARNATION,ERASED", "left,1," + dateCell},
			{"store list", "STORE,INCARNATION,VERSION,MEMBERS,CREATED,DESCRIPTION", "shop,1,0,.+," + dateCell + ",tea"},
			{
				"store list --usage", "STORE,EVENTS,BYTES,LAST WRITE,LAG,PARKED,TROUBLE",
				`shop,\d,\d{3}\d*,` + dateCell + `,\d,1,parked.*`,
			},
			{
				"store list --usage --csv", "store,events,bytes,last_write,lag,lag_of,parked,failing,troubles,unsure",
				`shop,\d,\d{3}\d*,` + dateCell + `,\d,(mail|push),1,0,parked.*,false`,
			},
			{"stream erased shop", "NUMBER,ERASED,SHA-256 OF THE NAME", "1," + dateCell + ",[0-9a-f]{64}"},
			{
				"subscription list shop",
				"SUBSCRIPTION,CURSOR,LAG,ACKED,PARKED,FAILING,ERASURES OWED,DELIVERS TO,DESCRIPTION",
				`push,0,\d,0,0,0,-,deliver.here,letters`,
			},
			{
				"subscription parked shop mail", "POSITION,STREAM,VERSION,TYPE,ATTEMPTS,PARKED,REASON",
				`1,order,0,Placed,\d,` + dateCell + ",broken",
			},
		} {
			out, errs, code := c.Run(t, "", strings.Fields(table.command)...)
			if code != 0 {
				t.Errorf("%s: exit code %d: %s", table.command, code, errs)
				continue
			}
			table.check(t, out)
		}
		// Events are printed without a heading.
		for command, line := range map[string]string{
			"read shop": `(?m)^ *1 +\d{4}-\S+ +order@0 +Placed +\{"n":1\}`,
			"read sho*": `(?m)^shop +1 +\d{4}-\S+ +order@0 +Placed +\{"n":1\}`,
		} {
			if out, errs, _ := c.Run(t, "", strings.Fields(command)...); !regexp.MustCompile(line).MatchString(out) {
				t.Errorf("%s prints no line like %s:\n%s%s", command, line, out, errs)
			}
		}
	})
}

// fillTables gives each table a row.
func fillTables(s *e2e.Sleepers) {
	t := s.T
	s.Prints("cluster set --balance off", 0)
	s.Prints("store create shop --description tea", 0)
	s.Prints(`append shop order Placed {"n":1}`, 0)
	s.Prints(`append shop order Paid {"n":2}`, 0)
	s.Prints(`append shop person Joined {"n":3}`, 0)
	shop := s.Cl.Store("shop")
	s.Must(shop.EraseStream(e2e.Patiently(t), "person", api.EraseRequest{}))
	s.Asks(s.Nodes[0], "shop.write.snapshot.order", `{"version":1,"type":"Sum","data":12}`)
	s.Must(shop.Subscription("mail").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
	s.Must(shop.Subscription("push").Create(e2e.Patiently(t), api.SubscriptionConfig{
		DeliverSubject: "deliver.here", Description: "letters",
	}))
	s.Asks(s.Nodes[0], "shop.write.subscription.fetch.mail", `{}`)
	s.Asks(s.Nodes[0], "shop.write.subscription.nack.mail", `{"positions":[1],"park":true,"reason":"broken"}`)
	s.Must(s.Cl.PutUser(e2e.Patiently(t), "ann", api.UserPutRequest{
		Keys: []string{e2e.NewIdentity(t).Key}, Grants: []api.Grant{e2e.GrantOf(api.Reader, "shop")},
	}))
	s.Create("left", api.StoreOptions{})
	s.Must(s.Cl.EraseStore(e2e.Patiently(t), "left", api.StoreEraseRequest{}))

	// n1 gets too many replicas and leaderships.
	for _, store := range s.CreateMany("single", 6, api.StoreOptions{Nodes: "n1"}) {
		s.Must(s.Cl.CreateStore(e2e.Patiently(t), store, api.ConfigPutRequest{Options: &api.StoreOptions{Replicas: 1}}))
	}
	s.Must(s.Cl.Transfer(e2e.Patiently(t), "shop", "n2"))
	s.Must(s.Cl.Transfer(e2e.Patiently(t), "shop", "n1"))
}

func TestColumnsOfViewsKeepTheirPlaces(t *testing.T) {
	t.Parallel()
	s := newViewShop(t, testcluster.Start(t, 1), testcluster.StartPostgres(t), "shop")
	s.add("a T 1", "a T 2")
	s.tenant(1).add("a T 1")
	s.view("run", s.file("counts", countsSQL)).Says("caught up")
	s.tenants().view("run", s.file("sums", sumsSQL)).Says("caught up")
	for _, table := range []releasedTable{
		{"shop", "VIEW,STATE,POSITION,LAG,PARKED,SCHEMA,UPDATED", "counts,running,2,0,0,public," + dateCell},
		{"shop-*", "VIEW,STATE,STORES,STUCK,LAG,PARKED,SCHEMA,UPDATED", "sums,running,1,0,0,0,public," + dateCell},
	} {
		out, errs, code := s.c.Run(t, "", "view", "status", table.command, "--database", s.url)
		if code != 0 {
			t.Fatalf("exit code %d: %s", code, errs)
		}
		table.check(t, out)
	}
}

// check looks for a heading that begins with the released columns, and for the row below it.
func (r releasedTable) check(t *testing.T, out string) {
	t.Helper()
	heading, want := strings.Split(r.heading, ","), strings.Split(r.row, ",")
	matches := func(cell, pattern string) bool { return regexp.MustCompile("^(" + pattern + ")$").MatchString(cell) }
	begins := func(row, patterns []string) bool {
		return len(row) >= len(patterns) && slices.EqualFunc(row[:len(patterns)], patterns, matches)
	}
	for block := range strings.SplitSeq(out, "\n\n") {
		rows := cellsOf(block)
		if strings.HasSuffix(r.command, "--csv") {
			rows, _ = csv.NewReader(strings.NewReader(block)).ReadAll() // without rows, the check fails
		}
		if len(rows) > 0 && begins(rows[0], heading) &&
			slices.ContainsFunc(rows[1:], func(row []string) bool { return begins(row, want) }) {
			return
		}
	}
	t.Errorf("%s prints no table with the first columns %s and the row %s:\n%s", r.command, r.heading, r.row, out)
}

// cellsOf cuts the lines of a table where the columns of its first line begin.
func cellsOf(table string) (rows [][]string) {
	lines := strings.Split(table, "\n")
	columns := regexp.MustCompile(`\S+( \S+)* *`).FindAllStringIndex(lines[0], -1)
	for _, line := range lines {
		var row []string
		for i, column := range columns {
			end := min(column[1], len(line))
			if i == len(columns)-1 {
				end = len(line)
			}
			row = append(row, strings.TrimSpace(line[min(column[0], end):end]))
		}
		rows = append(rows, row)
	}
	return rows
}
