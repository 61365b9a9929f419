package control

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// FuzzBodies sends a body to each route that reads one. A refusal must explain itself, blame the request, and change nothing.
func FuzzBodies(f *testing.F) {
	_, backup := newTalkative().ask(cluster.Caller{}, "POST /api/v1/backup", "")
	seeds := [][2]string{
		{"POST /api/v1/models/m/download", `{"replicas":"all","nodes":["x"],"labels":{"a":"b"},"stream":true}`},
		{"PUT /api/v1/models/m/placement", `{"replicas":2,"nodes":[],"also":["y"],"pin":true,"split":null,"version":7}`},
		{"POST /api/v1/cluster/leader", `{"node":"x"}`},
		{"POST /api/v1/cluster/join", `{"token":"omx1-a"}`},
		{"POST /api/v1/tokens", `{"ttl":"7d","uses":3}`},
		{"POST /api/v1/keys", `{"user":"ann","role":"operator","models":["llama*"],"limits":["600/m"],"expires":"90d"}`},
		{"POST /api/v1/keys", `{"user":"ann","public_key":"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDtqJ7zOtqQtYqOo0CpvDXNlMhV3HeJDpjrASKGLWdop"}`},
		{"POST /api/v1/invitations", `{"user":"ann","limits":["600/m"]}`},
		{"POST /api/v1/invitations/accept", `{"invitation":"omx_a","key":"` + cluster.NewSecret() + `"}`},
		{"PATCH /api/v1/config", `{"name":"models.manual","value":"true"}`},
		{"PUT /api/v1/lend", `{"bytes":1000000000}`},
		{"POST /api/v1/restore", backup},
	}
	for i, seed := range seeds {
		for _, body := range []string{seed[1], seed[1][:len(seed[1])/2], "null", `{"labels":` + strings.Repeat("[", 20_000)} {
			f.Add(uint8(i), body)
		}
	}
	n := newTalkative()
	f.Fuzz(func(t *testing.T, route uint8, body string) {
		n.changes = nil
		request := seeds[int(route)%len(seeds)][0]
		status, text := n.ask(cluster.Caller{}, request, body)
		if status < http.StatusBadRequest {
			return
		}
		var refusal api.ErrorBody
		if err := json.Unmarshal([]byte(text), &refusal); err != nil || refusal.Error == nil || refusal.Error.Message == "" {
			t.Fatalf("%s: %d %s", request, status, text)
		}
		if status >= http.StatusInternalServerError || len(n.changes) > 0 {
			t.Errorf("%s: %d %s; changed %q", request, status, text, n.changes)
		}
	})
}
