package local

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// showingEngine responds to every request as to /api/show.
type showingEngine struct{}

func (showingEngine) RoundTrip(*http.Request) (*http.Response, error) {
	return jsonResponse(http.StatusOK, `{"model_info":{}}`), nil
}

// newVisit returns the visit of a request with these fields.
func newVisit(t *testing.T, route, name, fields string) *visit {
	body := rawjson.Literal(`{"model":"` + name + `",` + fields + `}`)
	read, _ := dialect.ReadRequest(route, body[0])
	return &visit{
		e: New(Deps{Engines: showingEngine{}}), ctx: t.Context(), held: cluster.Model{Name: name},
		HTTP: httptest.NewRequest("POST", route, nil), Fields: &read, Body: body,
		Request: &cluster.Request{Path: route, Model: name, PromptBytes: read.Prompt.Bytes},
	}
}

func TestMarkupInAToolCallIsNotTakenToFit(t *testing.T) {
	for text, want := range map[string]bool{"a": true, "<": false} {
		v := newVisit(t, dialect.ChatRoute, "m", `"messages":[{"role":"user","content":"`+strings.Repeat(text, 3000)+`"}]`)
		if got := v.surelyFits(4096); got != want {
			t.Errorf("3,000 times %q surely fits 4,096 tokens: got %t, want %t", text, got, want)
		}
	}
}
