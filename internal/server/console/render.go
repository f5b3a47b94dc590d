package console

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"html/template"
	"net/http"
	"strings"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/site"
)

var (
	//go:embed pages/*.html
	files embed.FS
	//go:embed pages/console.css
	style string
	//go:embed pages/console.js
	script string

	look   = site.NewLook(style, script)
	policy = look.Policy()
)

// templates are parsed for the first visitor, and not at the start of each command.
var templates = sync.OnceValue(func() *template.Template {
	return template.Must(look.Templates().Funcs(template.FuncMap{
		"n": number, "count": count, "size": size, "rate": rate, "ms": millis, "span": span, "preview": preview,
		"address": address, "term": term, "join": strings.Join, "sentence": sentence,
		"words": strings.NewReplacer("_", " ").Replace,
	}).ParseFS(files, "pages/*.html"))
})

// Header returns the input of the site header's template.
func (v *visit) Header() site.Header {
	h := site.Header{
		Node: v.Node, Console: "./", Root: "../", Current: v.Page, Stores: v.In(),
		Cluster: v.May(api.ClusterStore, "read.info"),
	}
	if v.Store != "" {
		h.Current = "stores"
	}
	return h
}

// TabTitle names the page in the browser's tab.
func (v *visit) TabTitle() string {
	if v.Store == "" {
		return v.Title
	}
	return v.Title + " · " + v.Store
}

// protect sets the security and caching headers of a response.
func protect(h http.Header) {
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Referrer-Policy", "same-origin") // with no-referrer, our own forms would name no origin
	h.Set("Cache-Control", "no-store")
}

// render answers with a template. Hidden characters are made visible in the whole page, so no
// template can forget it.
func (v *visit) render(status int, name string) {
	var out bytes.Buffer
	for _, part := range []string{"top", name, "bottom"} {
		if err := templates().ExecuteTemplate(&out, part, v); err != nil {
			http.Error(v.w, err.Error(), http.StatusInternalServerError)
			return
		}
	}
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	v.send(status, []byte(visible(out.String())))
}

// send releases the visit's slot and sends the answer. While a slow browser receives it, only the body stays
// in memory.
func (v *visit) send(status int, body []byte) {
	store := v.Param("store")
	_, ok := v.console.unsent.Acquire(store, len(body))
	v.Data, v.store, v.client = nil, nil, nil
	v.turn.Yield()
	if !ok {
		v.w.Header().Del("Content-Disposition")
		http.Error(v.w, "overloaded: this node is sending too many pages; try again, or use another node",
			api.ErrOverloaded.Code)
		return
	}
	defer v.console.unsent.Release(store, len(body))
	v.w.WriteHeader(status)
	v.w.Write(body)
}

// fail answers with an error page.
func (v *visit) fail(err error) {
	e := api.AsError(err)
	if !errors.As(err, &e) && errors.Is(err, context.DeadlineExceeded) {
		e = api.ErrTimeout
	}
	v.Title, v.Data, v.Every = "That did not work", e, 0
	switch e.Code {
	case http.StatusForbidden:
		v.Title = "Your role does not allow this"
	case http.StatusNotFound, http.StatusGone:
		v.Title = "Not found"
	case http.StatusGatewayTimeout:
		v.Title = "No answer in time"
	}
	v.render(e.Code, "failure")
}
