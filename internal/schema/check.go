package schema

import (
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/quorate/quorate/api"
)

// Violation says why an event does not fit, without any of its values.
type Violation struct {
	Path    string // see api.SchemaViolation
	Place   string // Path with * for each index
	Rule    string // see api.SchemaViolation
	Message string // a sentence that begins with the path
}

// Checker checks the events of one request, and counts their work. The zero value is ready to use.
type Checker struct {
	gate        gate
	work, bytes int64
}

// exhausted reports whether the events so far have needed more work than one request of their size may.
func (c *Checker) exhausted() bool { return c.work > maxWork+workPerByte*c.bytes }

// opaque stands for data that is not decoded. Only a subschema that admits everything admits it.
type opaque struct{}

// Check returns nil if the event fits. data is valid JSON, or else isBinary is set; no data counts as null.
func (c *Checker) Check(f *File, typ string, data []byte, isBinary bool) *Violation {
	v := c.checkAs(f, typ, data, isBinary)
	if trimmed := strings.TrimSpace(typ); v == nil && trimmed != typ && f.types[typ] == nil {
		return c.checkAs(f, trimmed, data, isBinary) // consumers get that type in a header, which drops the spaces
	}
	return v
}

func (c *Checker) checkAs(f *File, typ string, data []byte, isBinary bool) (v *Violation) {
	m := f.copies.Get().(*metered)
	m.meter.start(c.gate)
	defer func() {
		c.work, c.bytes = c.work+m.meter.stop(), c.bytes+int64(len(data)+len(typ))
		if cap(m.key) > 4<<10 {
			m.key = nil
		}
		m.misspelt = misspellings{}
		f.copies.Put(m)
		if failure := recover(); failure != nil {
			v = &Violation{Rule: "cost", Message: "the data takes too long to check; " +
				"send fewer values in one event, or simplify the schema"}
			if failure != (outOfWork{}) {
				v.Message = "the validator fails on the data"
			}
		}
	}()
	m.visit = workToVisit
	if parts := f.types[typ]; parts == nil || parts[0].isAnything() || isBinary {
		err := m.root.Validate(object{typ: opaque{}})
		if err == nil {
			return nil
		}
		if v := m.explain(f, err, opaque{}); v.Rule != ruleJSON || isBinary && len(data) > 0 {
			return v
		}
	}
	var decoded value
	if len(data) > 0 {
		m.meter.charge(3 * len(data))
		d := decoder{text: string(data), meter: &m.meter, limit: maxDataDepth}
		var flaw *flaw
		if decoded, flaw = d.value(0); flaw != nil {
			return f.violation(flaw.steps(), ruleJSON, flaw.message)
		}
		m.visit += workPerLevel*d.deepest + d.longest/4
	}
	err := m.root.Validate(object{typ: decoded})
	if flaw := m.unexcused(typ, decoded); flaw != nil {
		return f.violation(flaw.steps(), ruleJSON, flaw.message)
	}
	if err != nil {
		return m.explain(f, err, decoded)
	}
	return nil
}

// CheckEvent is Check for an event as it is appended.
func (c *Checker) CheckEvent(f *File, e *api.NewEvent) *Violation {
	if e.Data != nil {
		return c.Check(f, e.Type, e.Data, false)
	}
	return c.Check(f, e.Type, e.DataBase64, len(e.DataBase64) > 0)
}

// Names reports whether the file names the event type.
func (f *File) Names(typ string) bool { return f.types[typ] != nil }

// Types returns how many event types the file names.
func (f *File) Types() int { return len(f.types) }

// OtherTypes returns what the file does with the event types that it does not name.
func (f *File) OtherTypes() string {
	if f.describesOthers {
		return api.OthersChecked
	} else if new(Checker).Check(f, "\x00", nil, false) != nil { // no event has this type
		return api.OthersRefused
	}
	return api.OthersUnchecked
}

func (m *metered) explain(f *File, err error, data value) *Violation {
	return m.choose(err.(*jsonschema.ValidationError)).violation(f, data)
}
