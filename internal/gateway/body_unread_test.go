package gateway

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// unread is a client that takes nothing, as far as can be told without one: it knows its deadline.
type unread struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (u *unread) SetWriteDeadline(at time.Time) error { u.deadline = at; return nil }

func TestAClientHasNoMoreThanItsTimeForABodyOfOurOwn(t *testing.T) {
	for _, tc := range []struct{ name, method, path, body string }{
		{"a list", "GET", "/api/tags", ""},
		{"a refusal", "POST", "/api/chat", "{"},
		{"one answer for all", "POST", "/api/copy", `{"source":"m","destination":"n"}`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := testGateway(t, func(string, *http.Request) (*http.Response, error) { return respond(200, "{}"), nil })
				w := &unread{ResponseRecorder: httptest.NewRecorder()}
				h.ServeHTTP(w, httptest.NewRequest(tc.method, tc.path, strings.NewReader(tc.body)))
				if left := time.Until(w.deadline); left != Default().Timeouts.Write || w.Body.Len() == 0 {
					t.Errorf("it has %v for %d bytes", left, w.Body.Len())
				}
			})
		})
	}
}

// reused is a connection on which the client sends more requests.
type reused struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (c *reused) SetReadDeadline(at time.Time) error { c.deadline = at; return nil }

// If an engine answers early, the transport may read the upload after the exchange has ended.
func TestALateReadOfAnUploadDoesNotBreakTheClientsNextRequest(t *testing.T) {
	var upload io.Reader
	h := testGateway(t, func(_ string, r *http.Request) (*http.Response, error) {
		upload = r.Body
		return respond(404, "{}"), nil
	})
	w := &reused{ResponseRecorder: httptest.NewRecorder()}
	h.ServeHTTP(w, httptest.NewRequest("POST", "/api/blobs/sha256:1", strings.NewReader("bytes")))
	if _, err := upload.Read(make([]byte, 1)); err == nil || !w.deadline.IsZero() {
		t.Errorf("error %v, deadline of the connection %v", err, w.deadline)
	}
}

func TestNobodyWaitsForAnUploadWhoseTimeIsOverBeforeItsFirstRead(t *testing.T) {
	h := testGateway(t, func(_ string, r *http.Request) (*http.Response, error) {
		<-r.Context().Done()
		return nil, r.Context().Err()
	})
	w, r := &reused{ResponseRecorder: httptest.NewRecorder()}, httptest.NewRequest("POST", "/api/blobs/sha256:1", strings.NewReader("bytes"))
	r.Header.Set("X-Deadline", "10ms")
	if h.ServeHTTP(w, r); w.Code != http.StatusGatewayTimeout || w.deadline.IsZero() {
		t.Errorf("status %d, deadline of the connection %v", w.Code, w.deadline)
	}
}
