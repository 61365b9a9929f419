package control

import (
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Sessions issues and ends the sessions of the web UI.
type Sessions interface {
	// Issue returns a token for a caller. If pageSecret is given, it also returns one of the same session for the web UI's cookie. That
	// lasts long, but can only be exchanged for new tokens, and only together with that secret.
	Issue(c cluster.Caller, pageSecret string) (token, cookie api.Session, err error)
	// End ends the sessions of a request's token and cookie. An error says that the other nodes will only learn of it later.
	End(*http.Request) error
	// Ended reports whether a caller's session has ended.
	Ended(cluster.Caller) bool
}

// registerSessions adds the routes for signing in and out.
func (c *Control) registerSessions(routes *catalog) {
	routes.add("POST /api/v1/auth/login", does("Exchange an API key for a session").gives(200, api.Session{}), c.login)
	// A refresh needs a session, or the cookie of an earlier one.
	routes.add("POST /api/v1/auth/refresh", does("Renew a session").gives(200, api.Session{}), c.login)
	routes.add("POST /api/v1/auth/logout",
		does("End the session on all nodes; status 202 if the others will learn of it later").gives(204, nil).gives(202, nil), c.logout)
	routes.add("POST /api/v1/auth/code", does("Create a one-time sign-in code for the web UI").gives(201, api.Code{}),
		c.handle(func(r *http.Request) (int, any, error) {
			return http.StatusCreated, api.Code{Code: c.deps.Code(cluster.CallerOf(r.Context()))}, nil
		}))
}

// login returns a session to a caller with a key, a session or the session cookie. A web page also gets this cookie, so that it is still
// signed in after a reload.
func (c *Control) login(w http.ResponseWriter, r *http.Request) {
	caller := cluster.CallerOf(r.Context())
	if caller.Key == "" {
		c.failWith(w, r, badRequest("the request has no user's API key", "send your API key as Authorization: Bearer"))
		return
	}

	// Only the web UI sends a page secret.
	session, cookie, err := c.deps.Sessions.Issue(caller, r.Header.Get(api.PageSecretHeader))
	if err != nil {
		c.failWith(w, r, err)
		return
	}
	if cookie.Token != "" {
		setCookie(w, cookie.Token, int(time.Until(cookie.ExpiresAt).Seconds()))
	}
	c.show(w, r, http.StatusOK, session)
}

// logout ends a session, and deletes its cookie.
func (c *Control) logout(w http.ResponseWriter, r *http.Request) {
	status := http.StatusNoContent
	if err := c.deps.Sessions.End(r); err != nil {
		c.deps.Log.Debug("a session has ended only on this node so far", "err", err)
		status = http.StatusAccepted
	}

	setCookie(w, "", -1)
	w.WriteHeader(status)
}

// setCookie sets the session cookie. Browsers never send it from pages of other sites, and hide it from scripts. It names no path, so
// browsers take the folder of the route, /api/v1/auth, with whatever a proxy puts before it.
func setCookie(w http.ResponseWriter, text string, seconds int) {
	http.SetCookie(w, &http.Cookie{
		Name: api.SessionCookie, Value: text, MaxAge: seconds, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	})
}
