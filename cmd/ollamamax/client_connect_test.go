package main

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/connect"
)

func TestCommandsSendTheSavedKeyOnlyToTheSavedCluster(t *testing.T) {
	needsNoService(t)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("USERPROFILE", t.TempDir())
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Errorf("another server got the key at %s", r.URL)
		}
		fmt.Fprint(w, `{"node_id":"other"}`)
	}))
	defer other.Close()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/api/v1/users":
			http.Redirect(w, r, other.URL, http.StatusFound)
		case r.URL.Path == "/api/v1/health", r.Header.Get("Authorization") == "Bearer omx_saved":
			fmt.Fprint(w, `{"node_id":"a"}`)
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer node.Close()
	for _, row := range []struct{ saved, line, fails string }{
		{node.URL, "models", ""},
		{node.URL, "models --api " + other.URL, ""},
		{node.URL, "models --token omx_mine", "401"},
		{node.URL, "user list", "redirect"},
		{node.URL, "leave", errOnlyConnects.Error()},
		{node.URL, "drain --for 1h", errOnlyConnects.Error()},
		{node.URL, "engine rm x", errOnlyConnects.Error()},
		{node.URL, "rm m", ""},
		{node.URL, "rm m --everywhere --yes", ""},
		{other.URL, "doctor", other.URL}, // that server is not the saved node
		{other.URL, "models", other.URL},
	} {
		dir, text := defaultConnectDir(), fmt.Appendf(nil, `{"url":%q,"key":"omx_saved","nodes":[{"id":"a"}]}`, row.saved)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, connect.File), text, 0o600)); err != nil {
			t.Fatal(err)
		}
		program := root()
		program.SetArgs(strings.Fields(row.line))
		out := new(strings.Builder)
		program.SetOut(out)
		err := program.ExecuteContext(t.Context())
		if (err == nil) != (row.fails == "") || !strings.Contains(fmt.Sprint(err, out), row.fails) {
			t.Errorf("%s: %v, want %q", row.line, err, row.fails)
		}
	}
}
