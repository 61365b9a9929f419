package access

import (
	"context"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
)

// A request is "under a foreign name" if its Host or Origin is not one that this node expects. It then comes through a proxy, or from a
// web page whose owner has pointed its name at this machine (DNS rebinding). Only a key tells the two apart. So OriginFilter marks such
// a request, and the Guard gives it no rights without a valid key.

// These texts refuse such a request.
const (
	foreignHost   = "requests for a Host other than localhost need a valid API key: create one with `ollamamax key create --name NAME`"
	foreignOrigin = "this origin is not allowed (CORS): add it to api.cors.allowed_origins, or have your proxy pass on the Host header"
)

// foreignMarkKey is the context key of the mark.
type foreignMarkKey struct{}

// markForeign marks a request as being under a foreign name. refusal is the response that it gets if it has no valid key.
func markForeign(r *http.Request, refusal string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), foreignMarkKey{}, refusal))
}

// foreignRefusal returns the text of markForeign, or "" if the request has none.
func foreignRefusal(r *http.Request) string {
	text, _ := r.Context().Value(foreignMarkKey{}).(string)
	return text
}

// UnderForeignName reports whether a request may come from a hostile page. The response to it must reveal nothing without a key.
func UnderForeignName(r *http.Request) bool { return foreignRefusal(r) != "" }

// beforeSignIn reports whether the web UI sends this request while it has no valid key.
func beforeSignIn(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		return strings.HasPrefix(r.URL.Path, "/ui/")
	case http.MethodPost:
		acceptsInvitation := r.URL.Path == "/api/v1/invitations/accept" && hasJSON(r)
		signsOut := r.URL.Path == "/api/v1/auth/logout" && hasPageSecret(r)
		return acceptsInvitation || signsOut
	}
	return false
}

// mayHaveKey reports whether a request has a header in which the Guard looks for a key.
func mayHaveKey(r *http.Request) bool {
	hasKeyHeader := r.Header.Get("Authorization") != "" || r.Header.Get("X-Api-Key") != ""
	return hasKeyHeader || hasPageSecret(r) || socketSession(r) != ""
}

// mayBeWebUI reports whether a request with a foreign Origin may come from the web UI, through a proxy that changes the Host header.
// Only the web UI sends sessions and a page secret. Other pages cannot read the response, because it gets no CORS headers.
func mayBeWebUI(r *http.Request) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	crossOrigin := site != "" && site != "same-origin"
	if crossOrigin || r.Method == http.MethodOptions {
		return false
	}

	return hasSession(r) || hasPageSecret(r) || beforeSignIn(r)
}

// hasSession reports whether a page has put a session into a request. Unlike a cookie, a browser never adds one by itself.
func hasSession(r *http.Request) bool {
	return strings.HasPrefix(r.Header.Get("Authorization"), "Bearer "+sessionPrefix) || strings.HasPrefix(socketSession(r), sessionPrefix)
}

// hasPageSecret reports whether a request has the secret that the web UI sends along with its session cookie.
func hasPageSecret(r *http.Request) bool { return r.Header.Get(api.PageSecretHeader) != "" }

// socketSession returns the session that a page offers as a subprotocol of its WebSocket, or "".
func socketSession(r *http.Request) string {
	_, session, _ := strings.Cut(r.Header.Get("Sec-Websocket-Protocol"), "bearer.")
	return session
}

// requireKeyIfForeign guards a public route. Under a foreign name even that needs a valid key, unless the web UI uses it to sign in.
func (g *Guard) requireKeyIfForeign(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if refusal := foreignRefusal(r); refusal != "" && !beforeSignIn(r) {
			if _, err := g.identify(r); err != nil {
				http.Error(w, refusal, http.StatusForbidden)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
