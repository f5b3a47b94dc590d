// Package interop checks Quorate's formats with libraries that the product does not use. It starts
// no cluster, so make unit runs it.
package interop

import (
	"os"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
)

// TestOpenAPIIsValid validates the file that TestOpenAPI writes and keeps up to date.
func TestOpenAPIIsValid(t *testing.T) {
	spec, err := os.ReadFile("../../../server/httpapi/openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	doc, err := openapi3.NewLoader().LoadFromData(spec)
	if err == nil {
		err = doc.Validate(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
}
