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

// settings are a stream's configuration as its server has written it.
type settings map[string]json.RawMessage

// streamConfig has all settings of a stream, and as fields those that a feed reads.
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
	type fields streamConfig // without this method
	if err := json.Unmarshal(data, (*fields)(c)); err != nil {
		return err
	}
	return json.Unmarshal(data, &c.settings)
}

// safeSettings leave each event at its sequence. Where values are listed, only those do.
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

// harmfulSettings lose or repeat events, or let none in.
var harmfulSettings = map[string]string{
	"mirror":                    "takes messages from other streams",
	"sources":                   "takes messages from other streams",
	"sealed":                    "is sealed",
	"no_ack":                    "acknowledges no messages",
	"allow_msg_counter":         "takes only counters",
	"subject_delete_marker_ttl": "writes delete markers, which would take the sequences of events",
}

// judge fails if the stream of this name cannot take the events of the store, or of the pattern.
// Otherwise it returns the settings that are not known to be safe.
func (c *streamConfig) judge(stream, store string) (unknown []string, _ error) {
	refuse := func(why string) error { return fmt.Errorf("stream %s %s; give another --stream", stream, why) }
	switch owner := c.Metadata[keyStore]; {
	case owner != "" && api.IsPattern(owner) && owner != store:
		return nil, refuse("has the events of the stores " + owner + ", at least once")
	case owner != "" && api.IsPattern(store) && owner != store:
		return nil, refuse("has the events of store " + owner + ", exactly once")
	case owner != "" && owner != store:
		return nil, refuse("has the events of store " + owner)
	case slices.ContainsFunc(c.Subjects, func(subject string) bool { return subject != stream && subject != stream+".>" }):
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
		case slices.Contains([]string{"null", "false", "0", `""`, "[]", "{}"}, value): // it is off
		case harmfulSettings[name] != "":
			return nil, fmt.Errorf("stream %s %s (its setting %s); give another --stream, or remove the setting if JetStream allows it", stream, harmfulSettings[name], name)
		case name == "subject_transform":
			// Fillers have to keep their subject, and keep it to themselves.
			if !strings.HasPrefix(c.Renames.Source, stream+".") || !strings.Contains(c.Renames.Destination, ".") {
				unknown = append(unknown, fmt.Sprintf("%s from %q to %q", name, c.Renames.Source, c.Renames.Destination))
			}
		case !safe, values != nil && !slices.Contains(values, strings.Trim(value, `"`)):
			unknown = append(unknown, fmt.Sprintf("%s=%.80s", name, value))
		}
	}
	return unknown, nil
}

// sameAs ignores the metadata, but for the stream's owner and its mark of erasures.
func (c *streamConfig) sameAs(other *streamConfig) bool {
	a, b := maps.Clone(c.settings), maps.Clone(other.settings)
	delete(a, "metadata")
	delete(b, "metadata")
	return c.Metadata[keyStore] == other.Metadata[keyStore] && c.Metadata[keyErased] == other.Metadata[keyErased] &&
		maps.EqualFunc(a, b, slices.Equal)
}

// with returns the settings with these subjects, and with these keys in the metadata. It returns nil
// if that changes nothing.
func (c *streamConfig) with(subjects []string, keys map[string]string) settings {
	metadata := map[string]string{}
	maps.Copy(metadata, c.Metadata)
	maps.Copy(metadata, keys)
	if maps.Equal(metadata, c.Metadata) && len(subjects) == len(c.Subjects) {
		return nil
	}
	changed := maps.Clone(c.settings)
	changed["subjects"], _ = json.Marshal(subjects) // strings never fail
	changed["metadata"], _ = json.Marshal(metadata)
	return changed
}
