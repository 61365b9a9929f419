package local

import (
	"io"
	"net/http/httptest"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

func TestTheLoadBeforeAPromptKeepsTheModelForIt(t *testing.T) {
	for keepAlive, want := range map[string]string{`"10m"`: `"10m"`, `-1`: `-1`, `0`: ``} {
		body := rawjson.Literal(`{"model":"m","messages":[{"role":"user","content":"hi"}],"keep_alive":` + keepAlive + `}`)
		fields, _ := dialect.ReadRequest("/api/chat", body[0])
		v := visit{
			ctx:  t.Context(),
			HTTP: httptest.NewRequest("POST", "/api/chat", nil), Request: &cluster.Request{Path: "/api/chat"}, Fields: &fields, Body: body,
		}
		if load, _ := io.ReadAll(v.loadRequest(window.Plan{}, v.keepAliveFields()...).Body); gjson.GetBytes(load, "keep_alive").Raw != want {
			t.Errorf("with keep_alive %s the load is %s", keepAlive, load)
		}
	}
}
