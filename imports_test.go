package quorate

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/quorate/quorate"

// arrows says which of our packages each package may import, and why not more.
var arrows = map[string]struct {
	may []string
	why string
}{
	"api":                  {nil, "clients in any program import it; it pulls in nothing"},
	"internal/activity":    {[]string{"api", "internal/timing"}, "counts; is told the time, and knows no node"},
	"internal/budget":      {[]string{"api"}, "counts bytes and slots; every package of the server may import it"},
	"internal/secrets":     {nil, "a table in memory"},
	"internal/boltfile":    {nil, "what both users of bbolt need of it"},
	"internal/disk":        {nil, "files that a crash leaves whole; every package of the server may import it"},
	"internal/disktest":    {nil, "a folder in which tests cut the power"},
	"internal/nodetls":     {nil, "certificates and connections; knows no protocol above them"},
	"internal/timing":      {nil, "measures on every path, so it knows nobody"},
	"internal/watch":       {nil, "ways to wait; every package of the server may import it"},
	"raftnode/wal":         {[]string{"internal/boltfile", "internal/timing"}, "a log knows of groups and entries, not of who uses it"},
	"raftnode/transport":   {[]string{"internal/nodetls"}, "carries bytes; can be lifted into other projects with raftnode"},
	"raftnode":             {[]string{"raftnode/wal", "raftnode/transport", "internal/nodetls", "internal/timing"}, "the engine knows no events, no NATS"},
	"stores/fsm/runs":      {nil, "sorted entries in bbolt; knows no command"},
	"stores/fsm":           {[]string{"stores/fsm/runs", "api", "internal/boltfile"}, "pure: no network, no clock, no Raft engine"},
	"client":               {[]string{"api"}, "must not pull in the server"},
	"stores/scrub":         {[]string{"stores/fsm", "raftnode", "raftnode/wal", "api"}, "learns of the node's stores through an interface"},
	"stores/replica":       {[]string{"stores/scrub", "stores/fsm", "raftnode", "raftnode/wal", "api", "internal/timing"}, "joins group and state machine, and knows no other store; wal for the group's id"},
	"stores/delivery":      {[]string{"stores/replica", "stores/fsm", "raftnode", "api", "internal/timing"}, "works on one open replica; raftnode for the type of a leadership"},
	"stores":               {[]string{"stores/delivery", "stores/replica", "stores/scrub", "stores/fsm", "raftnode", "raftnode/wal", "api", "internal/timing"}, "opens and closes replicas; wal for the group's id, and for the log of a stopped node"},
	"configsvc":            {[]string{"stores", "stores/replica", "api", "raftnode"}, "a client of an ordinary store; raftnode for server ids and roles"},
	"cluster":              {[]string{"configsvc", "raftnode", "api"}, "reaches peers through interfaces that natsbus provides"},
	"overview":             {[]string{"api"}, "learns of stores, nodes and leaderships through functions"},
	"natsbus":              {[]string{"natsbus/server", "natsbus/peer", "natsbus/route", "natsbus/form", "natsbus/hub", "natsbus/farewell", "stores", "stores/delivery", "stores/replica", "configsvc", "cluster", "overview", "api", "raftnode", "internal/timing", "internal/activity", "internal/secrets"}, "joins its parts, of which none refers back; raftnode for the type of a leadership"},
	"natsbus/server":       {[]string{"api", "configsvc", "internal/nodetls"}, "knows no store; configsvc for the type of users"},
	"natsbus/peer":         {[]string{"natsbus/server"}, "carries questions, and knows none"},
	"natsbus/form":         {[]string{"api", "stores/replica", "internal/timing"}, "decodes and encodes; sends nothing"},
	"natsbus/route":        {[]string{"natsbus/server", "natsbus/peer", "natsbus/form", "api", "raftnode"}, "knows no verb, and a replica by an interface"},
	"natsbus/hub":          {[]string{"natsbus/server", "natsbus/form", "api", "configsvc"}, "asks the cluster as any user does"},
	"natsbus/farewell":     {[]string{"natsbus/server", "natsbus/form", "api"}, "knows connections, and writes by an interface"},
	"console":              {[]string{"api", "client", "internal/secrets"}, "a client with its visitor's rights, so it cannot show more than these allow"},
	"dashboard":            {[]string{"cluster", "overview", "stores", "stores/delivery", "stores/replica", "api", "raftnode", "internal/timing", "console"}, "reads; console for links to its actions; raftnode for the type of a leadership only"},
	"internal/node":        {[]string{"api", "cluster", "configsvc", "console", "dashboard", "internal/nodetls", "internal/timing", "natsbus", "natsbus/server", "overview", "raftnode", "stores", "stores/delivery", "stores/replica"}, "the start order: it alone knows all parts"},
	"recovery":             {[]string{"api", "cluster", "configsvc", "raftnode", "raftnode/wal", "stores"}, "reads and writes a stopped node's disk; nothing that runs knows it"},
	"cmd/quorate":          {[]string{"cmd/quorate/internal/feed", "cmd/quorate/internal/erasure", "cmd/quorate/internal/shell", "cmd/quorate/internal/eventline", "cmd/quorate/internal/backups", "cmd/quorate/internal/rewind", "cmd/quorate/internal/sqlview", "cmd/quorate/internal/worker", "api", "client", "console", "internal/node", "internal/nodetls", "recovery"}, "a node, or a client of one; and the disk of a stopped one"},
	"internal/testcluster": {[]string{"api", "client", "internal/sim", "internal/testports"}, "tests clusters from outside"},
	"internal/sim":         {nil, "processes and a network in memory; knows no node"},
	"internal/sim/gotest":  {nil, "runs go test with the overlay that internal/sim needs"},
	"internal/testports":   {nil, "users' tests get it with quoratetest, so it pulls in nothing"},
	"quoratetest":          {[]string{"api", "client", "internal/node", "internal/testports"}, "nodes in a user's test; it shows no type of the server"},

	"stores/internal/storetest": {[]string{"api", "raftnode"}, "the tests of stores/replica import it, so it knows no replica"},

	"cmd/quorate/internal/worker":  {[]string{"client"}, "knows how far a command is, and not where its events go"},
	"cmd/quorate/internal/sqlview": {[]string{"api", "client", "cmd/quorate/internal/shell", "cmd/quorate/internal/worker"}, "a client; no node knows a database"},
	"cmd/quorate/internal/feed":    {[]string{"api", "client", "cmd/quorate/internal/shell", "cmd/quorate/internal/worker", "natsbus/form"}, "a client; form for the headers of live events"},

	"cmd/quorate/internal/shell": {[]string{"api"}, "knows no command and no cluster"},

	"cmd/quorate/internal/erasure": {[]string{"api", "client", "cmd/quorate/internal/shell"}, "a client"},

	"cmd/quorate/internal/eventline": {[]string{"api", "natsbus/form"}, "reads a CloudEvent as a node does"},

	"cmd/quorate/internal/backups": {[]string{"api", "client", "cmd/quorate/internal/rewind", "cmd/quorate/internal/shell"}, "names and folders; client knows what is in the files"},
	"cmd/quorate/internal/rewind":  {[]string{"api", "client", "stores/fsm", "cmd/quorate/internal/shell"}, "needs no cluster; stores/fsm, which client must not import, reads the keys"},
}

// outside says where a library may be imported.
var outside = map[string][]string{
	"github.com/nats-io/nats.go":          {"natsbus", "natsbus/server", "natsbus/peer", "natsbus/route", "natsbus/form", "natsbus/hub", "natsbus/farewell", "client", "console", "internal/node", "quoratetest", "cmd/quorate", "cmd/quorate/internal/feed", "internal/testcluster"},
	"github.com/nats-io/nats-server/v2":   {"natsbus/server", "natsbus/hub", "natsbus/farewell"},
	"go.etcd.io/bbolt":                    {"stores/fsm", "stores/fsm/runs", "raftnode/wal", "internal/boltfile"},
	"github.com/hashicorp/raft":           {"raftnode", "raftnode/wal", "raftnode/transport", "stores/fsm"},
	"github.com/prometheus/client_golang": {"dashboard", "cmd/quorate/internal/worker"},
	"github.com/jackc/pgx/v5":             {"cmd/quorate/internal/sqlview"},
	"github.com/alecthomas/kong":          {"cmd/quorate"},
	"github.com/nats-io/nkeys":            {"cmd/quorate", "natsbus", "natsbus/server"},
	"github.com/nats-io/jwt/v2":           {"cmd/quorate", "natsbus/server"},
	"github.com/cloudevents/sdk-go":       nil, // tests only
}

// TestArrows keeps the layers apart: what a package may import is a decision, and this is where it is taken.
func TestArrows(t *testing.T) {
	seen := map[string]bool{}
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (strings.HasPrefix(d.Name(), ".") && file != "." || d.Name() == "testdata" || file == "bench" || file == "release" || file == "examples") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return nil
		}
		pkg := filepath.ToSlash(path.Dir(file))
		if pkg == "." {
			return nil
		}
		rule, known := arrows[pkg]
		if !known {
			t.Errorf("package %s has no rule; give it one in imports_test.go", pkg)
			return nil
		}
		seen[pkg] = true
		for _, imported := range importsOf(t, file) {
			ours, isOurs := strings.CutPrefix(imported, module+"/")
			common := (ours == "internal/watch" || ours == "internal/disk" || ours == "internal/budget") && pkg != "api" && pkg != "client"
			if isOurs && !common && !slices.Contains(rule.may, ours) {
				t.Errorf("%s imports %s; %s may import %v: %s", file, ours, pkg, rule.may, rule.why)
			}
			if !isOurs && rule.may == nil && pkg == "api" && strings.Contains(imported, ".") {
				t.Errorf("%s imports %s; api is the standard library only", file, imported)
			}
			for library, where := range outside {
				if (imported == library || strings.HasPrefix(imported, library+"/")) && !slices.Contains(where, pkg) {
					t.Errorf("%s imports %s, which belongs in %v", file, library, where)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for pkg := range arrows {
		if _, err := os.Stat(pkg); err == nil && !seen[pkg] {
			t.Errorf("package %s was not looked at", pkg)
		}
	}
	if len(seen) < 10 {
		t.Errorf("only %d packages were looked at", len(seen))
	}
}

// TestClientBringsNoServer: a program that imports package client gets none of the server's modules.
// The client's own tests count, since go mod tidy downloads what they import: they take
// internal/testcluster, and not quoratetest.
func TestClientBringsNoServer(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "-test", "-f", "{{with .Module}}{{.Path}}{{end}}", "./api", "./client").Output()
	if err != nil || !strings.Contains(string(out), "nats-io/nats.go") {
		t.Fatalf("go list: %v\n%s", err, out)
	}
	for _, server := range []string{"nats-io/nats-server", "hashicorp/", "etcd.io/bbolt", "prometheus/", "alecthomas/kong"} {
		if strings.Contains(string(out), server) {
			t.Errorf("api, client or their tests import %s, which every user's go mod tidy would download", server)
		}
	}
}

func importsOf(t *testing.T, file string) []string {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, spec := range f.Imports {
		p, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, p)
	}
	return out
}
