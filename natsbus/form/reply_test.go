package form

import (
	"errors"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
)

// An error that repeats what was sent fits into a reply all the same.
func TestALongDescriptionIsCut(t *testing.T) {
	data, _ := Failure(api.Subject{}, api.ErrBadRequest.With("unknown field %q", strings.Repeat("ü", api.MaxPayload/2)))
	if !errors.Is(ErrorOf(data), api.ErrBadRequest) || len(data) > 2*maxDescription || !utf8.Valid(data) {
		t.Errorf("replied with %d bytes, %.80q…", len(data), data)
	}
}
