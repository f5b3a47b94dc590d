package clients

import (
	"encoding/xml"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestPackages installs each client's package outside the checkout. It runs the examples of its README, and the
// programs in testdata/packages, which check what is particular to the language.
func TestPackages(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(installed){"javascript": npmPackage, "python": wheel, "java": jar} {
		t.Run(name, func(t *testing.T) {
			c := testcluster.New(t, 1)
			urls := c.ServeAPI()
			c.StartAll()
			c.CreateStore(c.Client(), "orders")
			s := e2e.NewReaderShell(t, "QUORATE_API="+urls[0], "CHECKS="+e2e.Testdata(t, "packages"))
			s.Patience = 4 * testcluster.Patience
			s.AddPackages()
			readme, err := os.ReadFile(filepath.Join(clientsDir, name, "README.md"))
			e2e.Succeeds(t)(nil, err)
			test(installed{s, string(readme)})
		})
	}
}

type installed struct {
	*e2e.ReaderShell
	readme string
}

// examples saves the README's blocks of one language under these names. It must have no others.
func (p installed) examples(fence string, names ...string) {
	p.T.Helper()
	blocks := regexp.MustCompile("(?s)```"+fence+"\n(.*?)```").FindAllStringSubmatch(p.readme, -1)
	mustEqual(p.T, "blocks in "+fence, len(blocks), len(names))
	for i, block := range blocks {
		e2e.Succeeds(p.T)(nil, os.WriteFile(filepath.Join(p.Dir, names[i]), []byte(block[1]), 0o600))
	}
}

func (p installed) prints(commands, want string) {
	p.T.Helper()
	mustEqual(p.T, commands, p.Paste(commands), want)
}

func npmPackage(p installed) {
	e2e.Needs(p.T, "npm", "tsc")
	p.examples("sh", "install.sh")
	p.examples("js", "example.mjs", "kit.mjs")
	p.examples("ts", "typed.mts")
	p.Paste(`echo {} >package.json; bash install.sh; cp "$CHECKS"/*.mjs "$CHECKS"/*.mts .; cp types.mts required.cts`)
	p.PasteSaying("cat node_modules/quorate/{package.json,README.md}", `"version": "`+api.Version, "](https://")
	p.prints("node example.mjs; node kit.mjs", "0 OrderPlaced 12\nmail for order-1\n1\n")
	p.prints("node checks.mjs", "ok\n")
	p.prints("tsc --strict --noEmit --target es2022 --module node16 typed.mts types.mts required.cts", "")

	p.readme = e2e.ManualPage(p.T, "../README.md")
	p.examples("ts", "readme.mts")
	p.prints(`tsc --strict --target es2022 --module node16 readme.mts
		sed "s|http://127.0.0.1:5222|$QUORATE_API|; s|e.type);|& if (e.stream == 'order-44') break;|" readme.mjs >run.mjs
		node run.mjs | tail -1 | cut -d' ' -f2-`, "order-44 OrderPlaced\n")
}

func wheel(p installed) {
	e2e.Needs(p.T, "mypy")
	p.DebianPython()
	p.examples("sh", "install.sh")
	p.examples("python", "example.py", "following.py", "typed.py", "kit.py")
	p.PasteSaying(`python3 -m venv venv; . venv/bin/activate; bash install.sh; cp "$CHECKS"/*.py .; pip show quorate-client`,
		"Version: "+strings.Split(api.Version, "-")[0], "Requires: \n")
	p.prints("for f in example following typed kit; do venv/bin/python $f.py; done; venv/bin/python -W error checks.py",
		"0 OrderPlaced 12\nmail for order-2\nOrderPlaced\n1\nok\n")
	source, err := filepath.Abs(clientsDir + "/python")
	e2e.Succeeds(p.T)(nil, err)
	p.Paste("mypy --strict --python-executable venv/bin/python example.py following.py typed.py kit.py mistakes.py\n" +
		fmt.Sprintf("mypy --strict %q/*.py", source))
}

func jar(p installed) {
	p.examples("java", "Example.java", "Orders.java", "Check.java", "needs OpenTelemetry")
	name := "quorate-client-" + api.Version
	p.prints(fmt.Sprintf(`export CLASSPATH=%s.jar:.; cp "$CHECKS"/*.java .; javac -J-XX:TieredStopAtLevel=1 *.java
		for class in Example Check Checks; do java -XX:TieredStopAtLevel=1 $class; done`, name),
		"0 OrderPlaced 12\nmail for order-3\n1\nok\n")
	var pom struct {
		Group    string `xml:"groupId"`
		Artifact string `xml:"artifactId"`
		Version  string `xml:"version"`
	}
	e2e.Succeeds(p.T)(nil, xml.Unmarshal([]byte(p.Paste("cat *.pom")), &pom))
	mustEqual(p.T, "the POM", pom.Group+":"+pom.Artifact+"-"+pom.Version, "io.quorate:"+name)
}
