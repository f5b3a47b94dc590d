package archive

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// ConfigKey is the key of the section that has a ConfigChange.
var ConfigKey = Key{Store: api.ConfigStore}

// Config is what a backup has of a cluster beside its stores. It is encrypted like events.
type Config struct {
	Time      time.Time // by when it was read; zero if the backup has none
	Settings  api.CataloguedSettings
	Users     map[string]*api.UserPutRequest
	Followers map[string]*api.FollowerRecord // by id
	Schemas   map[string]*api.SchemaPutRequest
	Awaited   map[string]*api.AwaitedFollowers // by store
	// FollowersUnknown is set if the cluster may not have known every follower of a pattern.
	FollowersUnknown bool
}

// ConfigChange is what has changed in a Config.
type ConfigChange struct {
	Time      time.Time                `json:"time"`
	Whole     bool                     `json:"whole,omitempty"` // it replaces all earlier changes
	Settings  api.CataloguedSettings   `json:"settings"`
	Users     []api.CataloguedUser     `json:"users,omitempty"`
	Followers []api.CataloguedFollower `json:"followers,omitempty"`
	Schemas   []api.CataloguedSchema   `json:"schemas,omitempty"`
	Awaited   []api.AwaitedFollowers   `json:"awaited,omitempty"`

	FollowersUnknown bool `json:"followers_unknown,omitempty"`
}

// Apply makes the change, and reports whether anything differs afterwards.
func (c *Config) Apply(change *ConfigChange) (differs bool) {
	old := *c
	if change.Whole || c.Users == nil {
		c.Users, c.Followers = make(map[string]*api.UserPutRequest), make(map[string]*api.FollowerRecord)
		c.Schemas, c.Awaited = make(map[string]*api.SchemaPutRequest), make(map[string]*api.AwaitedFollowers)
	}
	c.Time, c.Settings, c.FollowersUnknown = change.Time, change.Settings, change.FollowersUnknown
	for _, u := range change.Users {
		differs = set(c.Users, u.Name, u.Record) || differs
	}
	for _, f := range change.Followers {
		differs = set(c.Followers, f.ID, f.Record) || differs
	}
	for _, s := range change.Schemas {
		differs = set(c.Schemas, s.Name, s.Record) || differs
	}
	for _, w := range change.Awaited {
		differs = set(c.Awaited, w.Store, &w) || differs
	}
	if change.Whole {
		differs = !reflect.DeepEqual(old.Users, c.Users) || !reflect.DeepEqual(old.Followers, c.Followers) ||
			!reflect.DeepEqual(old.Schemas, c.Schemas) || !reflect.DeepEqual(old.Awaited, c.Awaited)
	}
	return differs || !reflect.DeepEqual(old.Settings, c.Settings) || old.FollowersUnknown != c.FollowersUnknown
}

// set deletes the entry if value is nil.
func set[T any](m map[string]*T, key string, value *T) (differs bool) {
	differs = !reflect.DeepEqual(m[key], value)
	if m[key] = value; value == nil {
		delete(m, key)
	}
	return differs
}

// Whole returns a change that has everything, or nil if the Config was never read.
func (c *Config) Whole() *ConfigChange {
	if c.Time.IsZero() {
		return nil
	}
	change := &ConfigChange{Time: c.Time, Whole: true, Settings: c.Settings, FollowersUnknown: c.FollowersUnknown}
	for _, name := range slices.Sorted(maps.Keys(c.Users)) {
		change.Users = append(change.Users, api.CataloguedUser{Name: name, Record: c.Users[name]})
	}
	for _, id := range slices.Sorted(maps.Keys(c.Followers)) {
		change.Followers = append(change.Followers, api.CataloguedFollower{ID: id, Record: c.Followers[id]})
	}
	for _, name := range slices.Sorted(maps.Keys(c.Schemas)) {
		change.Schemas = append(change.Schemas, api.CataloguedSchema{Name: name, Record: c.Schemas[name]})
	}
	for _, store := range slices.Sorted(maps.Keys(c.Awaited)) {
		change.Awaited = append(change.Awaited, *c.Awaited[store])
	}
	return change
}

// Body returns the change as the data of a section.
func (c *ConfigChange) Body() (*io.SectionReader, error) {
	raw, err := packJSON(c)
	return io.NewSectionReader(bytes.NewReader(raw), 0, int64(len(raw))), err
}

// ReadConfigChange reverses Body.
func ReadConfigChange(body io.Reader) (*ConfigChange, error) {
	raw, err := io.ReadAll(body)
	if err == nil {
		raw, err = decoder().DecodeAll(raw, nil)
	}
	if err != nil {
		return nil, err
	}
	change := new(ConfigChange)
	return change, json.Unmarshal(raw, change)
}
