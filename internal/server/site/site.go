// Package site is what the pages of the console and the leadership page share: one header, one style sheet,
// and a Content-Security-Policy that allows only their own style and script.
//
// A page is one file, with its style and its script inline. So it can be saved, and loads with a single
// request, which matters when a node is in trouble.
package site

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"html/template"
)

var (
	//go:embed site.html
	frame string
	//go:embed site.css
	common string
)

// Header is what the template "header" reads.
type Header struct {
	Node string
	// Console and Root are the URLs of the console's folder and of the leadership page. They are relative to
	// the page, so a proxy may serve the site under any path.
	Console, Root string
	Current       string // stores, nodes or leaderships; empty for any other page
	// Stores and Cluster decide whether the header shows the links for stores and for the cluster.
	Stores, Cluster bool
}

// Look is the style and the script of a set of pages.
type Look struct{ style, script string }

// NewLook returns a Look with the common style, plus the pages' own style and script.
func NewLook(style, script string) Look { return Look{common + style, script} }

// Templates returns the shared templates "head", "header" and "script". The argument of "head" is the page's
// title. The pages add their own templates.
func (l Look) Templates() *template.Template {
	return template.Must(template.New("site").Funcs(template.FuncMap{
		"style":  func() template.HTML { return template.HTML("<style>" + l.style + "</style>") },
		"script": func() template.HTML { return template.HTML("<script>" + l.script + "</script>") },
	}).Parse(frame))
}

// Policy is a Content-Security-Policy that allows the style and the script by their hashes, and nothing else.
func (l Look) Policy() string {
	return "default-src 'none'; style-src " + Hash(l.style) + "; script-src " + Hash(l.script) +
		"; connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
}

// Source returns the look's entire source text. It differs between builds whose pages differ.
func (l Look) Source() string { return frame + l.style + l.script }

// Hash returns the source expression that allows a style or a script in a Content-Security-Policy.
func Hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}
