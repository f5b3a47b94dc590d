package repotest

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

// arrows lists which of our packages each package may import, and the reason for the limit.
var arrows = map[string]struct {
	may []string
	why string
}{
	"api":                    {nil, "clients in any program import it; it pulls in nothing"},
	"internal/base/activity": {[]string{"api", "internal/base/timing"}, "counts; is told the time, and knows no node"},
	"internal/base/budget":   {[]string{"api"}, "counts bytes and slots; every package of the server may import it"},
	"internal/base/signing":  {[]string{"api"}, "signs and verifies tokens; knows no user"},
	"internal/base/wire":     {nil, "decodes bytes; every package of the server may import it"},
	"internal/base/english":  {nil, "formats numbers; every package may import it, since it pulls in nothing"},
	"internal/base/hosts":    {nil, "judges an HTTP request by its addresses"},
	"internal/server/httpapi": {[]string{
		"api", "configsvc", "natsbus/form", "natsbus/server", "internal/base/hosts",
		"internal/base/nodetls", "internal/base/signing", "stores/replica",
	}, "a client with its caller's rights; configsvc and stores/replica for the types of users and appends"},
	"internal/base/secrets":  {nil, "a table in memory"},
	"internal/base/boltfile": {nil, "what both users of bbolt need of it"},
	"internal/base/disk":     {nil, "files that a crash leaves whole; every package of the server may import it"},
	"internal/test/disktest": {nil, "a folder in which tests cut the power"},
	"internal/base/nodetls":  {nil, "certificates and connections; knows no protocol above them"},
	"internal/base/timing":   {nil, "measures on every path, so it knows nobody"},
	"internal/base/watch":    {nil, "ways to wait; every package of the server may import it"},
	"raftnode/wal": {[]string{"internal/base/boltfile", "internal/base/timing"},
		"a log knows of groups and entries, not of who uses it"},
	"raftnode/transport": {[]string{"internal/base/nodetls"},
		"carries bytes; can be lifted into other projects with raftnode"},
	"raftnode": {
		[]string{"raftnode/wal", "raftnode/transport", "internal/base/nodetls", "internal/base/timing"},
		"the engine knows no events, no NATS",
	},
	"internal/schema": {[]string{"api", "internal/base/shell"}, "judges files and events, in nodes and in commands"},
	"stores/fsm/runs": {nil, "sorted entries in bbolt; knows no command"},
	"stores/fsm": {[]string{"stores/fsm/runs", "api", "internal/base/boltfile"},
		"pure: no network, no clock, no Raft engine"},
	"otelquorate": {[]string{"api", "client"}, "a module of its own, so that client does not pull in OpenTelemetry"},
	"client":      {[]string{"api", "internal/base/watch"}, "must not pull in the server"},
	"stores/scrub": {[]string{"stores/fsm", "raftnode", "raftnode/wal", "api"},
		"learns of the node's stores through an interface"},
	"stores/heads": {[]string{"api"}, "a table in memory; learns of replicas and other nodes through functions"},
	"stores/usage": {[]string{"api", "stores/heads"},
		"selects a page from rows; learns of the cluster through functions"},
	"stores/replica": {
		[]string{"stores/scrub", "stores/fsm", "raftnode", "raftnode/wal", "api", "internal/base/timing",
			"internal/schema"},
		"joins group and state machine, and knows no other store; wal for the group's id",
	},
	"stores/delivery": {[]string{"stores/replica", "stores/fsm", "raftnode", "api", "internal/base/timing"},
		"works on one open replica; raftnode for the type of a leadership"},
	"stores": {[]string{
		"stores/delivery", "stores/heads", "stores/replica", "stores/scrub", "stores/fsm", "raftnode",
		"raftnode/wal", "api", "internal/base/timing", "internal/schema",
	}, "opens and closes replicas; wal for the group's id, and for the log of a stopped node"},
	"configsvc": {[]string{"stores", "stores/heads", "stores/replica", "api", "raftnode", "internal/schema"},
		"a client of an ordinary store; raftnode for server ids and roles"},
	"internal/server/cluster": {[]string{"configsvc", "raftnode", "api"},
		"reaches peers through interfaces that natsbus provides"},
	"internal/server/overview": {[]string{"api"}, "learns of stores, nodes and leaderships through functions"},
	"natsbus": {[]string{
		"internal/base/signing", "natsbus/server", "natsbus/peer", "natsbus/route", "natsbus/form", "natsbus/hub",
		"natsbus/farewell", "natsbus/worklist", "stores", "stores/delivery", "stores/heads", "stores/usage",
		"stores/replica",
		"configsvc", "internal/server/cluster", "internal/server/overview", "api", "raftnode", "internal/base/timing",
		"internal/base/activity", "internal/base/secrets",
	}, "joins its parts, of which none refers back; raftnode for the type of a leadership"},
	"natsbus/server": {[]string{"api", "configsvc", "internal/base/nodetls", "internal/base/signing"},
		"knows no store; configsvc for the type of users"},
	"natsbus/worklist": {[]string{"api", "stores/heads"}, "schedules fetches; sends nothing"},
	"natsbus/peer":     {[]string{"natsbus/server"}, "carries questions, and knows none"},
	"natsbus/form": {[]string{"api", "stores/replica", "internal/base/timing"},
		"decodes and encodes; sends nothing"},
	"natsbus/route": {[]string{"natsbus/server", "natsbus/peer", "natsbus/form", "api", "raftnode"},
		"knows no verb, and a replica by an interface"},
	"natsbus/hub": {[]string{"natsbus/server", "natsbus/form", "api", "configsvc"},
		"asks the cluster as any user does"},
	"natsbus/farewell": {[]string{"natsbus/server", "natsbus/form", "api"},
		"knows connections, and writes by an interface"},
	"internal/server/site": {nil, "the header and the look of all pages; knows no cluster"},
	"internal/server/console": {
		[]string{"api", "client", "internal/base/hosts", "internal/base/secrets", "internal/server/site"},
		"a client with its visitor's rights, so it cannot show more than these allow",
	},
	"internal/server/dashboard": {[]string{
		"internal/server/cluster", "internal/server/overview", "stores", "stores/delivery", "stores/replica", "api",
		"raftnode", "internal/base/timing", "internal/server/console", "internal/server/site",
	}, "reads; console for links to its actions; raftnode for the type of a leadership only"},
	"internal/server/node": {[]string{
		"api", "internal/base/hosts", "internal/server/httpapi", "internal/server/cluster", "configsvc",
		"internal/server/console", "internal/server/dashboard", "internal/base/nodetls", "internal/base/timing",
		"natsbus", "natsbus/server", "internal/server/overview", "raftnode",
		"stores", "stores/delivery", "stores/replica", "internal/schema",
	}, "the start order: it alone knows all parts"},
	"internal/server/recovery": {
		[]string{"api", "internal/server/cluster", "configsvc", "raftnode", "raftnode/wal", "stores"},
		"reads and writes a stopped node's disk; nothing that runs knows it",
	},
	"internal/cli": {[]string{
		"internal/sink/feed", "internal/cli/erasure", "internal/base/shell",
		"internal/cli/eventline", "internal/backups", "internal/backups/rewind", "internal/sink/sqlview",
		"internal/backups/archive", "internal/backups/bucket", "internal/backups/continuous",
		"internal/backups/restore", "internal/schema",
		"internal/sink", "api", "client", "internal/server/console", "internal/server/node", "internal/base/nodetls",
		"internal/base/signing", "internal/server/recovery", "internal/base/hosts",
	}, "a node, or a client of one; and the disk of a stopped one"},
	"cmd/quorate": {[]string{"internal/cli"}, "only main"},
	"internal/test/testcluster": {[]string{"api", "client", "internal/test/sim", "internal/test/testports"},
		"tests clusters from outside"},
	"internal/test/testbucket": {[]string{"internal/test/testports"}, "services like S3, for tests"},
	"internal/test/testevents": {nil, "makes data for tests"},
	"internal/test/sim":        {nil, "processes and a network in memory; knows no node"},
	"internal/test/sim/gotest": {nil, "runs go test with the overlay that internal/test/sim needs"},
	"internal/test/repotest":   {nil, "has only tests"},
	"internal/test/testports":  {nil, "users' tests get it with quoratetest, so it pulls in nothing"},
	"quoratetest": {[]string{"api", "client", "internal/server/node", "internal/test/testports"},
		"nodes in a user's test; it shows no type of the server"},

	e2eModule: {
		[]string{"api", "client", "internal/cli", "internal/test/sim", "internal/test/testcluster",
			"internal/base/boltfile"},
		"helpers of tests that see clusters from outside; cli is what simulated processes run",
	},

	"stores/internal/storetest": {[]string{"api", "raftnode"},
		"the tests of stores/replica import it, so it knows no replica"},

	"internal/sink": {[]string{"api", "client"}, "knows how far a command is, and not where its events go"},
	"internal/sink/sqlview": {[]string{"api", "client", "internal/base/shell", "internal/sink"},
		"a client; no node knows a database"},
	"internal/sink/feed": {[]string{"api", "client", "internal/base/shell", "internal/sink", "natsbus/form"},
		"a client; form for the headers of live events"},

	"internal/base/shell": {[]string{"api"}, "knows no command and no cluster"},

	"internal/cli/erasure": {[]string{"api", "client", "internal/base/shell"}, "a client"},

	"internal/cli/eventline": {[]string{"api", "natsbus/form"}, "reads a CloudEvent as a node does"},

	"internal/backups": {[]string{
		"api", "client", "internal/backups/archive", "internal/backups/bucket", "internal/backups/rewind",
		"internal/base/shell",
	}, "names and folders; client knows what is in the files"},
	"internal/backups/bucket": {nil, "stores objects, and knows no backup"},
	"internal/backups/archive": {[]string{"api", "client", "internal/backups/bucket", "internal/base/shell"},
		"the format that writers and restores share"},
	"internal/backups/continuous": {
		[]string{"api", "client", "internal/backups/archive", "internal/backups/bucket", "internal/sink"},
		"a client, so no node knows a bucket; sink for health and metrics",
	},
	"internal/backups/restore": {[]string{
		"api", "client", "internal/backups", "internal/backups/archive", "internal/backups/bucket",
		"internal/backups/rewind",
	}, "reads both kinds of backup, and knows no writer"},
	"internal/backups/rewind": {[]string{"api", "client", "stores/fsm", "internal/base/shell"},
		"needs no cluster; stores/fsm, which client must not import, reads the keys"},
}

// outside lists where each third-party library may be imported.
var outside = map[string][]string{
	"github.com/nats-io/nats.go": {"natsbus", "natsbus/server", "natsbus/peer",
		"natsbus/route", "natsbus/form", "natsbus/hub", "natsbus/farewell", "client", "internal/server/console",
		"internal/server/httpapi", "internal/server/node", "quoratetest", "internal/cli", "internal/sink/feed",
		"internal/test/testcluster", e2eModule},
	"github.com/nats-io/nats-server/v2": {"natsbus/server", "natsbus/hub", "natsbus/farewell", e2eModule},
	"go.etcd.io/bbolt": {"stores/fsm", "stores/fsm/runs", "raftnode/wal", "internal/base/boltfile",
		e2eModule},
	"github.com/hashicorp/raft": {"raftnode", "raftnode/wal", "raftnode/transport", "stores/fsm"},
	"github.com/prometheus/client_golang": {"internal/server/dashboard", "internal/sink",
		"internal/backups/continuous"},
	"github.com/minio/minio-go/v7":             {"internal/backups/bucket", "internal/test/testbucket"},
	"github.com/santhosh-tekuri/jsonschema/v6": {"internal/schema"},
	"filippo.io/age":                           {"internal/backups/archive"},
	"github.com/johannesboyne/gofakes3":        {"internal/test/testbucket"},
	"github.com/jackc/pgx/v5":                  {"internal/sink/sqlview"},
	"github.com/alecthomas/kong":               {"internal/cli"},
	"github.com/nats-io/nkeys": {"internal/cli", "internal/base/signing", "natsbus/server", "quoratetest",
		e2eModule},
	"github.com/nats-io/jwt/v2":     {"internal/cli", "natsbus/server", e2eModule},
	"github.com/go-jose/go-jose/v4": {"internal/base/signing"},
	"github.com/golang-jwt/jwt/v5":  nil, // tests only
	"github.com/getkin/kin-openapi": nil, // tests only
	"github.com/cloudevents/sdk-go": nil, // tests only
}

// TestArrows enforces the layering: each package may import only what the tables above allow.
func TestArrows(t *testing.T) {
	inRoot(t)
	seen := map[string]bool{}
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (strings.HasPrefix(d.Name(), ".") && file != "." || d.Name() == "testdata" || file == "bench" ||
			file == "release" || file == "examples") {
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
			common := (ours == "internal/base/watch" ||
				ours == "internal/base/disk" || ours == "internal/base/budget" || ours == "internal/base/wire") &&
				pkg != "api" && pkg != "client"
			if isOurs && !common && ours != "internal/base/english" && !slices.Contains(rule.may, ours) {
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

// TestClientBringsNoServer: a program that imports package client gets none of the server's modules. The
// client's own tests count, since go mod tidy downloads what they import, so they use
// internal/test/testcluster and not quoratetest.
func TestClientBringsNoServer(t *testing.T) {
	inRoot(t)
	out, err := exec.Command("go", "list", "-deps", "-test", "-f", "{{with .Module}}{{.Path}}{{end}}",
		"./api", "./client").Output()
	if err != nil || !strings.Contains(string(out), "nats-io/nats.go") {
		t.Fatalf("go list: %v\n%s", err, out)
	}
	for _, server := range []string{
		"nats-io/nats-server", "hashicorp/", "etcd.io/bbolt", "prometheus/", "alecthomas/kong",
	} {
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
