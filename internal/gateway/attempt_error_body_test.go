package gateway

import (
	"net/http"
	"testing"
)

func TestAnErrorWithStatus200IsAnError(t *testing.T) {
	const failure = `{"error":{"message":"out of memory"}}`
	for _, tc := range []struct {
		path, body string
		asked      int
		status     int
	}{
		{v1Chat, failure, 2, http.StatusBadGateway},
		{"/v1/embeddings", failure, 2, http.StatusBadGateway},
		{"/v1/rerank", `{"object":"error","message":"out of memory"}`, 2, http.StatusBadGateway},
		{v1Chat, `{"error":{"message":"bad role","code":400}}`, 1, http.StatusBadRequest},
		{v1Chat, `{"error":null,"choices":[{"message":{"content":"{\"error\":1}"}}]}`, 1, http.StatusOK},
		{"/v1/responses", `{"object":"response","status":"failed","error":{"message":"x"}}`, 2, http.StatusBadGateway},
	} {
		h := newHolders(t, serverWith("a", "x", 0, "m"), serverWith("b", "x", 0, "m"))
		h.response = func(string, *http.Request) (*http.Response, error) {
			return respond(http.StatusOK, tc.body, "Content-Type", "application/json"), nil
		}
		w := do(h, "POST", tc.path, askFor("m", `,"input":"x"`))
		if w.Code != tc.status || len(h.asked) != tc.asked || w.Body.String() != tc.body {
			t.Errorf("%s %s: asked %q, and got %d %s", tc.path, tc.body, h.who(), w.Code, w.Body)
		}
	}
}
