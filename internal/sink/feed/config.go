package feed

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
)

// settings holds a stream's configuration exactly as the server returned it.
type settings map[string]json.RawMessage

// streamConfig holds all settings of a stream. Those that a feed reads are also decoded into fields.
type streamConfig struct {
	settings   settings
	Subjects   []string                          `json:"subjects"`
	Metadata   map[string]string                 `json:"metadata"`
	FirstSeq   uint64                            `json:"first_seq"`
	Duplicates time.Duration                     `json:"duplicate_window"`
	NoPurge    bool                              `json:"deny_purge"`
	Renames    *jetstream.SubjectTransformConfig `json:"subject_transform"`
}

func (c *streamConfig) UnmarshalJSON(data []byte) error {
	type fields streamConfig // has no UnmarshalJSON method, which avoids recursion
	if err := json.Unmarshal(data, (*fields)(c)); err != nil {
		return err
	}
	return json.Unmarshal(data, &c.settings)
}

// removesOldestFirst reports whether a message stays at least as long as the earlier ones, unless it is purged.
func (c *streamConfig) removesOldestFirst() bool {
	return string(c.settings["retention"]) == `"limits"`
}

// safeSettings lists the stream settings under which each event still gets the sequence that the feed
// expects. If values are listed for a setting, only those are safe.
var safeSettings = map[string][]string{
	"name": nil, "description": nil, "metadata": nil, "subjects": nil, "first_seq": nil,
	"num_replicas": nil, "placement": nil, "max_consumers": nil, "consumer_limits": nil,
	"storage": {"file", "memory"}, "compression": {"none", "s2"}, "persist_mode": {"default", "async"},

	// These remove or refuse messages, which leaves the last sequence as it is.
	"retention": {"limits", "interest", "workqueue"}, "discard": {"old", "new"}, "discard_new_per_subject": nil,
	"max_msgs": nil, "max_bytes": nil, "max_age": nil, "max_msgs_per_subject": nil, "max_msg_size": nil,

	// These concern readers and operators.
	"republish": nil, "allow_direct": nil, "mirror_direct": nil, "deny_delete": nil, "deny_purge": nil,

	// These act on headers that begin with Nats-, which no event can set.
	"duplicate_window": nil, "allow_rollup_hdrs": nil, "allow_msg_ttl": nil, "allow_msg_schedules": nil,
	"allow_atomic": nil, "allow_batched": nil,
}

// harmfulSettings lists the settings that lose events, repeat them, or keep them out of the stream.
var harmfulSettings = map[string]string{
	"mirror":                    "takes messages from other streams",
	"sources":                   "takes messages from other streams",
	"sealed":                    "is sealed",
	"no_ack":                    "acknowledges no messages",
	"allow_msg_counter":         "takes only counters",
	"subject_delete_marker_ttl": "writes delete markers, which would take the sequences of events",
}

// judge returns an error if the stream cannot take the events of the store or pattern. Otherwise it returns
// the settings that are not known to be safe.
func (c *streamConfig) judge(stream, store string) (unknown []string, _ error) {
	refuse := func(why string) error { return fmt.Errorf("stream %s %s; give another --stream", stream, why) }
	switch owner := c.Metadata[keyStore]; {
	case owner != "" && api.IsPattern(owner) && owner != store:
		return nil, refuse("has the events of the stores " + owner + ", at least once")
	case owner != "" && api.IsPattern(store) && owner != store:
		return nil, refuse("has the events of store " + owner + ", exactly once")
	case owner != "" && owner != store:
		return nil, refuse("has the events of store " + owner)
	case slices.ContainsFunc(c.Subjects, func(subject string) bool {
		return subject != stream && subject != stream+".>"
	}):
		return nil, refuse("has other subjects than " + stream + ".>")
	case c.Renames != nil && api.IsPattern(store):
		return nil, refuse("has a subject transform, and the feed of a pattern finds what is erased by its subject")
	case c.Renames != nil && c.Renames.Destination == stream:
		return nil, refuse("has a subject transform to " + stream + ", the subject that a feed purges")
	}
	for _, name := range slices.Sorted(maps.Keys(c.settings)) {
		value := string(c.settings[name])
		values, safe := safeSettings[name]
		switch {
		case slices.Contains([]string{"null", "false", "0", `""`, "[]", "{}"}, value): // the setting is off
		case harmfulSettings[name] != "":
			return nil, fmt.Errorf("stream %s %s (its setting %s); give another --stream, "+
				"or remove the setting if JetStream allows it", stream, harmfulSettings[name], name)
		case name == "subject_transform":
			// The transform must neither change the subject of placeholders nor map other messages to it.
			if !strings.HasPrefix(c.Renames.Source, stream+".") || !strings.Contains(c.Renames.Destination, ".") {
				unknown = append(unknown, fmt.Sprintf("%s from %q to %q",
					name, c.Renames.Source, c.Renames.Destination))
			}
		case !safe, values != nil && !slices.Contains(values, strings.Trim(value, `"`)):
			unknown = append(unknown, fmt.Sprintf("%s=%.80s", name, value))
		}
	}
	return unknown, nil
}

// sameAs compares two configurations. Of the metadata, it compares only the stream's owner and erasure mark.
func (c *streamConfig) sameAs(other *streamConfig) bool {
	a, b := maps.Clone(c.settings), maps.Clone(other.settings)
	delete(a, "metadata")
	delete(b, "metadata")
	return c.Metadata[keyStore] == other.Metadata[keyStore] && c.Metadata[keyErased] == other.Metadata[keyErased] &&
		maps.EqualFunc(a, b, slices.Equal)
}

// with returns a copy of the settings that has the given subjects and metadata keys. It returns nil if that
// changes nothing.
func (c *streamConfig) with(subjects []string, keys map[string]string) settings {
	metadata := map[string]string{}
	maps.Copy(metadata, c.Metadata)
	maps.Copy(metadata, keys)
	if maps.Equal(metadata, c.Metadata) && len(subjects) == len(c.Subjects) {
		return nil
	}
	changed := maps.Clone(c.settings)
	changed["subjects"], _ = json.Marshal(subjects) // marshaling strings cannot fail
	changed["metadata"], _ = json.Marshal(metadata)
	return changed
}
