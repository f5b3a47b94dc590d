package natsbus

import (
	"maps"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestEveryVerbHasOneRow(t *testing.T) {
	unlisted := maps.Clone(verbs)
	for _, v := range api.Verbs {
		key := verbKey{v.Scope, v.Class, v.Verb}
		delete(unlisted, key)
		row := verbs[key]
		for class, handled := range map[string]bool{
			api.ClassRead: row.read != nil, api.ClassWrite: row.write != nil || row.unrouted != nil,
			api.ClassSubmit: row.submit != nil,
		} {
			if handled != (class == v.Class) {
				t.Errorf("%s has a handler of the class %s: %v", v.Subject(), class, handled)
			}
		}
	}
	for key := range unlisted {
		t.Errorf("api.Verbs lacks %v", key)
	}
}
