package schema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/quorate/quorate/api"
)

// FromText returns the JSON of a file that is written in JSON or in YAML. Fields keep their order, and numbers their
// digits. A file that begins with a brace counts as JSON, unless isYAML is set.
func FromText(text []byte, isYAML bool) (_ json.RawMessage, warnings []string, _ error) {
	raw, flaw := api.ReadJSON(text)
	switch start := bytes.TrimSpace(text); {
	case flaw == "":
		return raw, nil, nil
	case len(start) == 0:
		return nil, nil, errors.New("it is empty")
	case !isYAML && (start[0] == '{' || start[0] == '/'):
		return nil, nil, errors.New("it is not JSON: " + flaw)
	}
	text = yamlVersion.ReplaceAll(text, nil) // the library refuses 1.2, although it reads scalars by its rules
	var docs []*yaml.Node
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		doc := new(yaml.Node)
		if err := d.Decode(doc); err == io.EOF {
			break
		} else if err != nil {
			return nil, nil, fmt.Errorf("it is neither JSON nor YAML: %w", err)
		}
		if top := doc.Content[0]; top.ShortTag() != "!!null" {
			docs = append(docs, top)
		}
	}
	if len(docs) != 1 {
		return nil, nil, fmt.Errorf("it has %d YAML documents; put all event types into one", len(docs))
	}
	var c converter
	if err := c.write(docs[0], 0); err != nil {
		return nil, nil, err
	}
	if warnings = lintMerges(c.replaced); olderYAML.Match(text) {
		warnings = append(warnings, "it is read as YAML 1.2, where yes, no, on and off are text")
	}
	return c.out, warnings, nil
}

// converter writes YAML as JSON.
type converter struct {
	out      []byte
	merged   int // fields that << has been asked for
	replaced []replacement
}

var errExpands = fmt.Errorf("it has more than %d KiB as JSON, or more than %d levels",
	api.MaxSchemaBytes>>10, maxFileDepth)

func (c *converter) write(n *yaml.Node, depth int) error {
	if len(c.out) > api.MaxSchemaBytes || depth > maxFileDepth { // aliases can repeat and contain themselves
		return errExpands
	}
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if hasOwnTag(n) {
		return errTag(n)
	} else if n.Kind == yaml.ScalarNode {
		return c.scalar(n)
	}
	items, brackets := n.Content, "[]"
	if n.Kind == yaml.MappingNode {
		var err error
		if items, err = c.fieldsOf(n, depth); err != nil {
			return err
		}
		brackets = "{}"
	}
	c.out = append(c.out, brackets[0])
	for i, item := range items {
		isName := n.Kind == yaml.MappingNode && i%2 == 0
		if i > 0 && (isName || n.Kind != yaml.MappingNode) {
			c.out = append(c.out, ',')
		}
		if isName {
			c.out = append(appendString(c.out, item.Value), ':')
		} else if err := c.write(item, depth+1); err != nil {
			return err
		}
	}
	c.out = append(c.out, brackets[1])
	return nil
}

// fieldsOf returns the names and values of a mapping in turn, with those that << merges into it.
func (c *converter) fieldsOf(n *yaml.Node, depth int) (fields []*yaml.Node, _ error) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if c.merged += 1 + len(n.Content); c.merged > api.MaxSchemaBytes || depth > maxFileDepth {
		return nil, errExpands
	} else if n.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("line %d: << needs a mapping", n.Line)
	} else if hasOwnTag(n) {
		return nil, errTag(n)
	}
	var sources []*yaml.Node
	has := map[string]*yaml.Node{}
	for pair := range slices.Chunk(n.Content, 2) {
		name, v := pair[0], pair[1]
		if name.Kind == yaml.AliasNode {
			name = name.Alias
		}
		switch {
		case name.Kind != yaml.ScalarNode:
			return nil, fmt.Errorf("line %d: the name of a field must be text", name.Line)
		case hasOwnTag(name):
			return nil, errTag(name)
		case hasOwnTag(v):
			return nil, errTag(v)
		case has[name.Value] != nil:
			return nil, fmt.Errorf("line %d: %.40q is given twice", name.Line, name.Value)
		case name.ShortTag() != "!!merge":
			has[name.Value], fields = v, append(fields, name, v)
		case sources != nil:
			return nil, fmt.Errorf("line %d: << is given twice; write <<: [*a, *b], where the first wins", name.Line)
		case v.Kind == yaml.SequenceNode:
			sources = append(sources, v.Content...)
		default:
			sources = append(sources, v)
		}
	}
	for _, source := range sources {
		more, err := c.fieldsOf(source, depth+1)
		if err != nil {
			return nil, err
		}
		for pair := range slices.Chunk(more, 2) {
			name := pair[0].Value
			if c.merged++; has[name] == nil {
				has[name], fields = pair[1], append(fields, pair...)
			} else {
				c.replaced = append(c.replaced, replacement{name, has[name], pair[1]})
			}
		}
	}
	return fields, nil
}

var yamlVersion, olderYAML = regexp.MustCompile(`(?m)^%YAML +1\.2`), regexp.MustCompile(`(?m)^%YAML +1\.1`)

var (
	// These are the numbers of YAML 1.2. People also group digits with _, as 1.1 allows.
	decimalNumber = regexp.MustCompile(`^(?:(-)|\+)?(0|[1-9]\d*|[1-9]\d{0,2}(?:_\d{3})+|)(?:\.(\d*))?([eE][-+]?\d+)?$`)
	radixNumber   = regexp.MustCompile(`^0(x[[:xdigit:]]{1,300}|o[0-7]{1,300})$`)
	notFinite     = regexp.MustCompile(`(?i)^[-+]?\.(inf|nan)$`)
)

// numberOf returns the JSON of a number with all its digits, or "".
func numberOf(text string) string {
	if m := decimalNumber.FindStringSubmatch(text); m != nil && m[2]+m[3] != "" {
		return m[1] + strings.TrimSuffix(cmp.Or(strings.ReplaceAll(m[2], "_", ""), "0")+"."+m[3], ".") + m[4]
	} else if radixNumber.MatchString(text) {
		n, _ := new(big.Int).SetString(text, 0)
		return n.String()
	}
	return ""
}

func (c *converter) scalar(n *yaml.Node) error {
	tag, number := n.ShortTag(), numberOf(n.Value)
	switch isNumber := tag == "!!int" || tag == "!!float"; {
	case number != "" && (isNumber || n.Style == 0 && n.Tag != "!"): // the library takes a huge one for text
		c.out = append(c.out, number...)
	case isNumber && notFinite.MatchString(n.Value):
		return fmt.Errorf("line %d: JSON has no value %.40s", n.Line, n.Value)
	case isNumber:
		return fmt.Errorf("line %d: %.40s can be text or a number; quote it, or write it as in JSON", n.Line, n.Value)
	case tag == "!!bool" || tag == "!!null":
		var b *bool
		if err := n.Decode(&b); err != nil {
			return fmt.Errorf("line %d: JSON has no value %.40s", n.Line, n.Value)
		}
		raw, _ := json.Marshal(b) // every bool can be encoded
		c.out = append(c.out, raw...)
	default:
		c.out = appendString(c.out, n.Value)
	}
	return nil
}

var knownTags = strings.Fields("!!map !!seq !!merge !!str !!int !!float !!bool !!null !!timestamp !!binary")

// hasOwnTag reports whether the node has a tag that means something only to some program, such as !include.
func hasOwnTag(n *yaml.Node) bool {
	return n.Kind != yaml.AliasNode && !slices.Contains(knownTags, n.ShortTag())
}

func errTag(n *yaml.Node) error {
	return fmt.Errorf("line %d: the tag %.40s is not supported", n.Line, n.ShortTag())
}

func appendString(out []byte, s string) []byte {
	raw, _ := api.Marshal(s) // every string can be encoded
	return append(out, raw...)
}
