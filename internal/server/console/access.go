package console

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/hosts"
)

const (
	sessionLife     = 8 * time.Hour
	sessionsPerUser = 64
)

// admit applies the checks that all pages share, before next is called.
func (c *console) admit(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		protect(w.Header())
		conn, until := http.NewResponseController(w), time.Now().Add(time.Minute) // in case the browser stalls
		conn.SetReadDeadline(until)
		conn.SetWriteDeadline(until)
		r.Body = http.MaxBytesReader(w, r.Body, maxRequest)
		v := c.newVisit(w, r, "")
		switch {
		case !c.Node.Serves():
			v.fail(api.ErrNotReady.With("node %s is starting or stopping; try again in a moment, or use another node",
				c.Name))
		case !c.Node.AuthRequired() && !c.Hosts.Admits(r):
			v.Title, v.Data = "Not from here", hosts.Of(r.Host)
			v.render(http.StatusForbidden, "closed")
		case len(r.URL.RawQuery) > maxRequest || r.ParseForm() != nil:
			v.fail(api.ErrBadRequest.With("the address or the form is damaged, or has more than %s", size(maxRequest)))
		default:
			next.ServeHTTP(w, r)
		}
	}
}

// cookieName differs between nodes on one host, since cookies are not scoped by port.
func (v *visit) cookieName() string {
	sum := sha256.Sum256([]byte(v.Node + " " + v.r.Host))
	return fmt.Sprintf("quorate-%x", sum[:4])
}

// secret returns the secret of the visitor's session, if the browser has sent one.
func (v *visit) secret() string {
	if cookie, err := v.r.Cookie(v.cookieName()); err == nil {
		return cookie.Value
	}
	return ""
}

// replaceSession ends the visitor's session, and gives the browser the secret of the next, if any.
// A cookie without a path is sent to the console's folder only, wherever a proxy has put that.
func (v *visit) replaceSession(secret string) {
	v.console.sessions.Take(v.secret(), v.Now)
	cookie := &http.Cookie{Name: v.cookieName(), Value: secret, HttpOnly: true, SameSite: http.SameSiteLaxMode}
	cookie.Secure = v.console.Secured(v.r) || v.r.Header.Get("X-Forwarded-Proto") == "https" ||
		strings.HasPrefix(v.r.Header.Get("Origin"), "https:")
	if secret == "" {
		cookie.MaxAge = -1
	}
	http.SetCookie(v.w, cookie)
}

func (v *visit) connect() (*nats.Conn, error) {
	c := v.console
	if login, ok := c.sessions.Get(v.secret(), v.Now); ok {
		return login()
	}
	if c.Node.AuthRequired() || !c.Hosts.Admits(v.r) {
		return nil, nats.ErrAuthorization
	}
	return c.Node.Anonymous()
}

// signInForm is the input of the sign-in form's template.
type signInForm struct{ Next, Ticket, Problem string }

// askToSignIn shows the form in place of a page, and leads back to that page.
func (v *visit) askToSignIn() {
	form := signInForm{Next: strings.TrimPrefix(v.r.URL.RequestURI(), Path)}
	if v.secret() != "" {
		form.Problem = "Your session has ended."
		v.replaceSession("")
	}
	v.showSignIn(http.StatusUnauthorized, form)
}

func (v *visit) showSignIn(status int, form signInForm) {
	v.Title, v.Data = "Sign in", form
	v.render(status, "sign-in")
}

// ownPage matches addresses that stay in the console.
var ownPage = regexp.MustCompile(`^[a-z]*(\?[!-~]*)?$`)

func (c *console) signIn(w http.ResponseWriter, r *http.Request) {
	v := c.newVisit(w, r, "sign-in")
	form := signInForm{Next: v.Param("next"), Ticket: v.Param("ticket")}
	if !ownPage.MatchString(form.Next) {
		form.Next = ""
	}
	// A ticket works at once only if the browser reports that the visitor opened the address directly.
	// Otherwise it requires a click, so that no other site can sign the visitor in, and no link preview uses
	// up the ticket.
	opened := form.Ticket != "" && r.Header.Get("Sec-Fetch-Site") == "none" && r.Header.Get("Sec-Purpose") == ""
	if r.Method != http.MethodPost && !opened {
		v.showSignIn(http.StatusOK, form)
		return
	}
	user, login := c.Node.SignIn(v.ctx, strings.Trim(r.PostForm.Get("token"), " \t\r\n\"'\ufeff"), form.Ticket)
	if login == nil {
		form.Problem = "No user has this token."
		if form.Ticket != "" {
			form.Problem, form.Ticket = "This address was used already, or is too old. Run quorate console again.", ""
		}
		v.showSignIn(http.StatusUnauthorized, form)
		return
	}
	v.replaceSession(c.sessions.Add(user, login, v.Now))
	v.redirect("./" + form.Next)
}

func (c *console) signOut(w http.ResponseWriter, r *http.Request) {
	v := c.newVisit(w, r, "")
	v.replaceSession("")
	v.redirect("./")
}

// In reports whether the visitor has access to the console.
func (v *visit) In() bool { return v.who != nil }

// User is the visitor's name, or "" if there is none.
func (v *visit) User() string {
	if v.who == nil {
		return ""
	}
	return v.who.User
}

// May reports whether the visitor's roles allow a request such as read.info. It only selects the links to
// show; the cluster enforces the rights.
func (v *visit) May(store, request string) bool {
	class, verb, _ := strings.Cut(request, ".")
	return v.who != nil &&
		(v.who.User == "" || api.May(v.who.Grants, api.Subject{Store: store, Class: class, Verb: verb}))
}
