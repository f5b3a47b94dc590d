package configsvc

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/tidwall/btree/v2"

	"github.com/quorate/quorate/api"
)

// members is the part of the projection that tracks users.
type members struct {
	userTables
	auth     authChange
	decided  bool
	covered  covered
	position uint64 // see Users.Position
	serial   uint64 // the serial number of the last Users that table returned

	// What has happened since table was called last.
	changed bool
	touched touched
}

// maxTouched bounds the length of touched.names.
const maxTouched = 1024

// touched lists the users that were affected by changes, unless there are too many.
type touched struct {
	names []string
	many  bool
}

func (t *touched) add(name string) {
	t.many = t.many || len(t.names) == maxTouched
	if !t.many {
		t.names = append(t.names, name)
	}
}

// apply updates the users with an event from a stream for which aboutUsers is true.
func (m *members) apply(e api.Event) error {
	var err error
	name := strings.TrimPrefix(e.Stream, userStream)
	switch e.Type {
	case eventUserChanged:
		var c userChange
		err = json.Unmarshal(e.Data, &c)
		m.replace(name, &User{
			Name: name, Version: e.Version, Keys: c.Keys, Tokens: c.Tokens, Certificates: c.Certificates,
			Signer: m.signerAfter(name, c.Signer), Grants: c.Grants, By: c.By, Updated: e.Time,
		})
	case eventUserDeleted:
		m.replace(name, nil)
	case eventAuthChanged:
		m.decided, m.auth = true, authChange{} // the event omits what is false
		err = json.Unmarshal(e.Data, &m.auth)
	default:
		err = fmt.Errorf("the type %q is unknown: this node needs a newer version", e.Type)
	}
	if err != nil {
		return fmt.Errorf("config event %d of %s: %w", e.Position, e.Stream, err)
	}
	m.versions.Set(e.Stream, e.Version)
	m.changed = true
	return nil
}

// signerAfter returns the user's signer after a change, see userChange.
func (m *members) signerAfter(name string, change *api.Signer) *api.Signer {
	switch old := m.names.Get(name); {
	case change != nil && len(change.Keys) > 0:
		return change
	case change == nil && old != nil:
		return old.Signer
	}
	return nil
}

// replace sets the record of a user; nil removes it.
func (m *members) replace(name string, user *User) {
	before, now := &User{}, &User{}
	if old := m.names.Get(name); old != nil {
		before = old
	}
	if user == nil {
		m.names.Delete(name)
	} else {
		now = user
		m.names.Set(name, user)
	}
	reindex := func(table *btree.Map[string, *User], old, next []string) {
		for _, proof := range old {
			if table.Get(proof) == before {
				table.Delete(proof)
			}
		}
		for _, proof := range next {
			table.Set(proof, user)
		}
	}
	reindex(&m.keys, before.Keys, now.Keys)
	reindex(&m.tokens, before.Tokens, now.Tokens)
	reindex(&m.certificates, before.Certificates, now.Certificates)
	reindex(&m.signers, before.signerKeys(), now.signerKeys())
	if before.canAdminister() {
		m.admins--
	}
	if now.canAdminister() {
		m.admins++
	}
	m.covered.regrant(name, before.Grants, now.Grants)
	m.touched.add(name)
}

// follow updates the stores that the users' patterns cover, after a change of a store's record.
func (m *members) follow(e *entry, o *order) {
	for _, pattern := range m.covered.follow(e, o) {
		m.changed = true
		for name := range m.covered.holders[pattern] {
			m.touched.add(name)
			if m.touched.many {
				break
			}
		}
	}
}

// table returns the users as they are now.
func (m *members) table(o *order) *Users {
	m.covered.fill(o)
	m.serial++
	u := &Users{
		Decided: m.decided, Required: m.auth.Required, NameUsers: !m.auth.Unnamed,
		userTables: m.copy(), stores: *m.covered.stores.Clone(), serial: m.serial, touched: m.touched,
		Position: m.position,
	}
	m.changed, m.touched = false, touched{}
	return u
}
