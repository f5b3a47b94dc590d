package dashboard

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"html/template"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/site"
)

var (
	//go:embed page.css
	style string
	//go:embed page.js
	script string

	pageLook = site.NewLook(style, script)
	policy   = pageLook.Policy()
	build    = func() string {
		sum := sha256.Sum256([]byte(pageText + pageLook.Source()))
		return hex.EncodeToString(sum[:6])
	}()
)

// pageData is the input of the page's template.
type pageData struct {
	Node, Cluster, Version string
	Now                    time.Time
	Build, Event           string
	Parts                  map[string]template.HTML
	Found                  searchResult
}

// Header returns the input of the site header's template. A visitor who may see this page has a role for the
// cluster.
func (p pageData) Header() site.Header {
	return site.Header{
		Node: p.Node, Console: "console/", Root: "./", Current: "leaderships", Stores: true, Cluster: true,
	}
}

const shownFound = 20

// searchResult is the result of a search for stores.
type searchResult struct {
	Query  string
	Stores []api.StoreLeader
	Total  int
	Partly bool // not all sleeping stores were searched
	Now    time.Time
}

// addPage adds the handlers for the page at / and for the requests that the page sends.
func addPage(mux *http.ServeMux, r reader, led *leaderships, pace pacing) {
	s := &screen{reader: r, led: led, now: time.Now}
	e := &events{screen: s, boot: strconv.FormatInt(time.Now().UnixNano(), 36), build: build, pacing: pace}
	find := func(r *http.Request) searchResult {
		f := searchResult{Query: strings.TrimSpace(r.FormValue("q")), Now: time.Now()}
		if len(f.Query) > api.MaxStoreName {
			f.Query = strings.ToValidUTF8(f.Query[:api.MaxStoreName], "") // no store has a longer name
		}
		if f.Query != "" {
			asleep, all := led.findAsleep(r.Context(), f.Query, shownFound)
			f.Stores, f.Total = led.find(f.Query, shownFound, asleep...)
			f.Partly = !all
		}
		return f
	}
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, req *http.Request) {
		parts, seq, err := s.look()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		p := pageData{
			Node: r.Name(), Cluster: r.Cluster(), Version: api.Version, Now: s.now(), Build: build, Event: e.id(seq),
			Found: find(req), Parts: map[string]template.HTML{},
		}
		for _, part := range parts {
			p.Parts[part.ID] = part.HTML
		}
		answer(w, "page", p)
	})
	mux.HandleFunc("GET /found", func(w http.ResponseWriter, req *http.Request) { answer(w, "found", find(req)) })
	mux.HandleFunc("GET /events", func(w http.ResponseWriter, req *http.Request) {
		protect(w)
		e.ServeHTTP(w, req)
	})
}

func answer(w http.ResponseWriter, name string, data any) {
	var out bytes.Buffer
	if err := page.ExecuteTemplate(&out, name, data); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	protect(w)
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Write(out.Bytes())
}

// protect sets the security and caching headers of a response.
func protect(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
}
