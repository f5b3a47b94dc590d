package archive

import (
	"testing"

	"github.com/quorate/quorate/api"
)

func TestASchemaKeepsItsBytes(t *testing.T) {
	const schema = "{\"title\":\"<\u2028\\u00e4&\"}"
	record := &api.SchemaPutRequest{Schema: []byte(schema)}
	change := ConfigChange{Schemas: []api.CataloguedSchema{{Name: "a", Record: record}}}
	body, err := change.Body()
	if err != nil {
		t.Fatal(err)
	}
	got, err := ReadConfigChange(body)
	if err != nil {
		t.Fatal(err)
	}
	if got := string(got.Schemas[0].Record.Schema); got != schema {
		t.Errorf("got %+q", got)
	}
}
