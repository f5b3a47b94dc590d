package api

import (
	"encoding/json"
	"slices"
	"time"
)

// Types of replies about schemas.
const (
	TypeSchema  = "io.quorate.v1.schema_response"
	TypeSchemas = "io.quorate.v1.schemas_response"
)

// Limits of schemas.
const (
	MaxSchemas      = 100       // in a cluster
	MaxSchemaBytes  = 512 << 10 // of one JSON Schema, without white space
	MaxSchemaStores = 100       // names and patterns of one schema
)

// What a schema does with the event types that it does not name.
const (
	OthersRefused   = "refused"
	OthersChecked   = "checked" // it has rules for some or all of them
	OthersUnchecked = "unchecked"
)

// CheckSchemaName returns nil if a schema can have the name.
func CheckSchemaName(name string) *Error {
	if checkStoreToken(name) != nil {
		return ErrBadName.With("%.100q is not the name of a schema, which has 1 to %d of A-Z a-z 0-9 _ -",
			name, MaxStoreName)
	}
	return nil
}

// SchemaPutRequest creates or replaces a schema. A request that changes nothing writes nothing.
type SchemaPutRequest struct {
	// Stores lists the names and patterns of the stores that the schema is for, present and future. If it is omitted,
	// those of the present version stay.
	Stores []string `json:"stores,omitempty"`
	// Schema is a JSON Schema for an object whose properties are the event types.
	Schema json.RawMessage `json:"schema"`
	Warn   bool            `json:"warn,omitempty"`  // count the appends that do not fit, but write them
	Force  bool            `json:"force,omitempty"` // allow a change that can break writers or readers
	Plan   bool            `json:"plan,omitempty"`  // reply as usual, but write nothing
	// ExpectedVersion is the version that the schema must have; -1 means that it must not exist.
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
}

// Check reports the first thing that is wrong with the request, apart from the contents of Schema.
func (r *SchemaPutRequest) Check() *Error {
	switch {
	case len(r.Schema) == 0 || string(r.Schema) == "null":
		return ErrBadRequest.With("schema is missing; send a JSON Schema whose properties are the event types")
	case r.Stores != nil && len(r.Stores) == 0:
		return ErrBadRequest.With("stores is empty; name the stores, as in orders or tenant-*, or delete the schema")
	case len(r.Stores) > MaxSchemaStores:
		return ErrTooLarge.With("stores has %d entries; at most %d are allowed; use a pattern such as tenant-*",
			len(r.Stores), MaxSchemaStores)
	}
	if i := slices.IndexFunc(r.Stores, func(s string) bool { return CheckPattern(s) != nil }); i >= 0 {
		return CheckPattern(r.Stores[i])
	}
	return nil
}

// SchemaDeleteRequest removes a schema.
type SchemaDeleteRequest struct {
	// Force allows the delete although a store then gets the schema of a pattern, which can break its writers or
	// readers.
	Force           bool   `json:"force,omitempty"`
	ExpectedVersion *int64 `json:"expected_version,omitempty"` // the version that the schema must have
}

// SchemaResponse confirms a change of a schema.
type SchemaResponse struct {
	Reply
	Name       string   `json:"name"`                  // the schema's name
	Version    uint64   `json:"version"`               // its version after the request, from 0
	Stores     []string `json:"stores,omitempty"`      // the names and patterns of its stores
	Created    bool     `json:"created,omitempty"`     // true if there was no schema of this name
	Deleted    bool     `json:"deleted,omitempty"`     // true if it was deleted
	Unchanged  bool     `json:"unchanged,omitempty"`   // true if it was already as requested
	Planned    bool     `json:"planned,omitempty"`     // true if the request had Plan
	Types      int      `json:"types,omitempty"`       // how many event types it names
	OtherTypes string   `json:"other_types,omitempty"` // OthersRefused, OthersChecked or OthersUnchecked
	Breaks     []string `json:"breaks,omitempty"`      // the changes that Force has allowed
	Warnings   []string `json:"warnings,omitempty"`    // the parts of the file that have no effect
}

// SchemasRequest lists the schemas, or asks for one by Name or by Store.
type SchemasRequest struct {
	ReadOptions
	Name  string `json:"name,omitempty"`  // return the schema of this name
	Store string `json:"store,omitempty"` // return the schema that applies to this store, if any
	// Version asks for an earlier version of the schema called Name. With History, the page begins there.
	Version *uint64 `json:"version,omitempty"`
	History bool    `json:"history,omitempty"` // list the versions of the schema called Name, the newest first
	Types   bool    `json:"types,omitempty"`   // describe the event types of one schema, instead of returning its file
}

// Check reports the first thing that is wrong with the request.
func (r *SchemasRequest) Check() *Error {
	switch {
	case r.Name != "" && r.Store != "":
		return ErrBadRequest.With("name and store are both given; send one of them")
	case r.Name == "" && (r.History || r.Version != nil):
		return ErrBadRequest.With("version and history need the name of a schema")
	case r.Types && (r.History || r.Version != nil || r.Name == "" && r.Store == ""):
		return ErrBadRequest.With("types describes the present version of one schema; send it with name or store only")
	case r.Store != "":
		return CheckStoreName(r.Store)
	case r.Name != "":
		return CheckSchemaName(r.Name)
	}
	return nil
}

// SchemasResponse has the schemas of the stores in which the user has a role.
type SchemasResponse struct {
	Reply
	Schemas []SchemaRecord `json:"schemas"`        // in name order; a history has the newest first
	Next    *uint64        `json:"next,omitempty"` // of a history: the version for the next request, if there is more
}

// SchemaRecord is one version of a schema.
type SchemaRecord struct {
	Name    string    `json:"name"`              // the schema's name
	Version uint64    `json:"version"`           // counts the changes under this name, from 0
	Time    time.Time `json:"time"`              // when this version was written
	By      string    `json:"by,omitempty"`      // the user who wrote it, if the asker may change the schema too
	Stores  []string  `json:"stores"`            // the names and patterns of its stores that the user can see
	Warn    bool      `json:"warn,omitempty"`    // true if appends that do not fit are only counted
	Forced  bool      `json:"forced,omitempty"`  // true if this version needed Force
	Deleted bool      `json:"deleted,omitempty"` // true if this version deleted the schema
	// Schema is the file. Lists omit it.
	Schema     json.RawMessage `json:"schema,omitempty"`
	Types      []EventSchema   `json:"types,omitempty"`       // the event types in name order, if they were asked for
	OtherTypes string          `json:"other_types,omitempty"` // with Types: OthersRefused, OthersChecked or OthersUnchecked
}

// EventSchema describes the data of one event type.
type EventSchema struct {
	Name        string        `json:"name"`                  // the event type
	Kind        string        `json:"kind"`                  // what the data is, such as "object"
	Description string        `json:"description,omitempty"` // from the schema
	Fields      []FieldSchema `json:"fields,omitempty"`      // in the order of their paths
	Cut         bool          `json:"cut,omitempty"`         // true if Fields lists only some of them
}

// FieldSchema describes one field of an event's data.
type FieldSchema struct {
	Path string `json:"path"` // such as lines[].price
	// Kind is a text such as "integer", or "string (date-time) or null". It ends with ", in some cases" if only some
	// alternatives or conditions have rules for the field, so that other values can occur.
	Kind        string `json:"kind"`
	Required    bool   `json:"required,omitempty"`    // true if the object that it belongs to must have it
	Description string `json:"description,omitempty"` // from the schema
}

// SchemaViolation says why an event does not fit a schema. It has none of the event's values.
type SchemaViolation struct {
	Schema  string `json:"schema"`  // the schema's name
	Version uint64 `json:"version"` // the schema's version
	Event   int    `json:"event"`   // the event's place in the append, from 0
	Type    string `json:"type"`    // the event's type
	// Path points into the event's data, as in /lines/0/price. A name that may be data, such as the key of a map, is
	// shown as *.
	Path string `json:"path"`
	// Rule is the keyword that the value breaks, such as "minimum". It is "json" for data that is not unambiguous JSON,
	// and "cost" for data that takes too long to check.
	Rule string `json:"rule"`
}
