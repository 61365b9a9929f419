package access

import (
	"context"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
)

// A request under a foreign name comes through a proxy, or from a web page whose owner has pointed its name at this machine (DNS
// rebinding). Only a key tells the two apart. So OriginFilter marks such a request, and the Guard gives it no rights without a valid key.

const (
	foreignHost   = "requests for a Host other than localhost need a valid API key: create one with `ollamamax key create --name NAME`"
	foreignOrigin = "this origin is not allowed (CORS): add it to api.cors.allowed_origins, or have your proxy pass on the Host header"
)

type foreignKey struct{}

// markForeign returns the request with the text that refuses it if it has no valid key.
func markForeign(r *http.Request, refusal string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), foreignKey{}, refusal))
}

// foreignRefusal returns the text of markForeign, or "" if the request has none.
func foreignRefusal(r *http.Request) string {
	text, _ := r.Context().Value(foreignKey{}).(string)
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
		return (r.URL.Path == "/api/v1/invitations/accept" && hasJSON(r)) || (r.URL.Path == "/api/v1/auth/logout" && hasHalf(r))
	}
	return false
}

// mayHaveKey reports whether a request has a header in which the Guard looks for a key.
func mayHaveKey(r *http.Request) bool {
	return hasHalf(r) || r.Header.Get("Authorization") != "" || r.Header.Get("X-Api-Key") != "" || socketSession(r) != ""
}

// mayBeOwnPage reports whether a request with a foreign Origin may come from the web UI, through a proxy that changes the Host header.
// Only the web UI sends sessions and api.HalfHeader. Other pages cannot read the response, because it gets no CORS headers.
func mayBeOwnPage(r *http.Request) bool {
	if site := r.Header.Get("Sec-Fetch-Site"); (site != "" && site != "same-origin") || r.Method == http.MethodOptions {
		return false
	}
	hasSession := strings.HasPrefix(r.Header.Get("Authorization"), "Bearer "+sessionPrefix) ||
		strings.HasPrefix(socketSession(r), sessionPrefix)
	return hasSession || hasHalf(r) || beforeSignIn(r)
}

func hasHalf(r *http.Request) bool { return r.Header.Get(api.HalfHeader) != "" }

// socketSession returns the session that a page offers as a subprotocol of its WebSocket, or "".
func socketSession(r *http.Request) string {
	_, session, _ := strings.Cut(r.Header.Get("Sec-Websocket-Protocol"), "bearer.")
	return session
}

// keyedIfForeign guards a route for everybody: under a foreign name it needs a valid key too, unless the web UI needs it to ask for one.
func (g *Guard) keyedIfForeign(next http.Handler) http.Handler {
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
