package page

import (
	"net/http/httptest"
	"testing"
)

func TestOnlyTheWebUIUnderTheClustersNameLosesItsConnections(t *testing.T) {
	const (
		name    = "http://ollamamax.local:11435"
		safari  = "Mozilla/5.0 (iPhone) AppleWebKit/605.1.15 (KHTML, like Gecko) Safari/604.1"
		firefox = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"
	)
	for what, c := range map[string]struct{ method, url, agent, origin, upgrade, want string }{
		"the bookmark":        {"GET", name + "/ui/", safari, "", "", "close"},
		"a view's data":       {"GET", name + "/api/v1/users", firefox, "", "", "close"},
		"the chat":            {"POST", name + "/api/chat", safari, name, "", "close"},
		"a DNS server's name": {"GET", "http://ollamamax:11435/ui/", safari, "", "", "close"},
		"the feed":            {"GET", name + "/api/v1/ws", safari, name, "websocket", ""},
		"one node's name":     {"GET", "http://studio:11435/ui/", safari, "", "", ""},
		"an SDK":              {"GET", name + "/api/tags", "ollama-python/0.6.0", "", "", ""},
		"PowerShell":          {"GET", name + "/api/tags", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.5.0", "", "", ""},
		"a desktop app":       {"POST", name + "/api/chat", safari, "", "", ""},
		"another web app":     {"POST", name + "/api/chat", safari, "http://localhost:3000", "", ""},
	} {
		r, w := httptest.NewRequest(c.method, c.url, nil), httptest.NewRecorder()
		r.Header.Set("User-Agent", c.agent)
		r.Header.Set("Origin", c.origin)
		r.Header.Set("Upgrade", c.upgrade)

		CloseUnderClusterName(w, r)
		if got := w.Header().Get("Connection"); got != c.want {
			t.Errorf("%s: got Connection %q, want %q", what, got, c.want)
		}
	}
}
