// Package schema checks events against a JSON Schema whose properties are the event types.
//
// The library santhosh-tekuri/jsonschema compiles and validates. This package keeps it from loading
// anything, bounds its time and memory, and words its errors without the event's values. DESIGN.md
// has the reasons.
//
//	Compile ──► File ──► Checker.Check   one event; decode.go, metered.go, pattern.go, violation.go
//	              ├────► Table.Change    what a change would break
//	              └────► File.Describe   types and fields, for people
//
// A [Table] knows which schema applies to which store.
package schema
