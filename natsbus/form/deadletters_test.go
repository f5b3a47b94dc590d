package form

import (
	"encoding/base64"
	"fmt"
	"testing"
)

func TestADeadLetterKeepsNoToken(t *testing.T) {
	attributes := func(prefix, token string) string {
		failure := fmt.Appendf(nil, `Post "http://h/v1/a?access_token=%s": refused`, token)
		return fmt.Sprintf(
			`"%[1]sknativeerrordata":%[2]q,"%[1]sknativeerrordest":"http://%[3]s@h:1/?access_token=%[3]s&a"`,
			prefix, base64.StdEncoding.EncodeToString(failure), token)
	}
	e, err := StructuredEvent([]byte(`{"type":"T",` + attributes("", "secret") + "}"))
	if want := "{" + attributes("ce-", "") + "}"; err != nil || string(e.Metadata) != want {
		t.Errorf("the event is %+v, %v; want the metadata %s", e, err, want)
	}
}

func TestATokenIsFoundInEveryFormOfAnError(t *testing.T) {
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	for _, form := range []string{
		`http://%s@h/v1`, `{"url":"http:\/\/%s@h\/v1"}`, `{"url":"http://h/v1?name=a\u0026access_token=%s"}`,
		`<a>http://h/v1?name=a&amp;access_token=%s</a>`, `/login?next=%%2Fv1%%3Faccess_token%%3D%s`,
		`/login?next=%%252Fv1%%253Faccess_token%%253D%s`,
	} {
		for level, wrap := range []func(string) string{
			func(s string) string { return s }, encode,
			func(s string) string { return encode(`{"body":"` + encode("it failed: "+s) + `"}`) },
		} {
			for _, secret := range []string{"s3cr-e.t_", "s3cr-e.t_:", "u:s3cr-e.t_"} {
				got := WithoutTokens("ce-knativeerrordata", wrap(fmt.Sprintf(form, secret)))
				if want := wrap(fmt.Sprintf(form, "")); got != want {
					t.Errorf("%s at level %d: %s, want %s", form, level, got, want)
				}
			}
		}
	}
	cut := encode("http://h/?access_token=secret-secret-secret")[:49]
	if got, want := withoutCredentials(cut, 1), encode("http://h/?access_token="); got != want {
		t.Errorf("of an error that is cut off, %s is left; want %s", got, want)
	}
	if other := encode("http://h/v1?mail=a@b failed")[:33]; withoutCredentials(other, 1) != other {
		t.Error("an error without a token has changed")
	}
}
