package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestTheLinkToThePageOpensWhereTheUserIs(t *testing.T) {
	t.Setenv("PATH", "") // no browser
	for _, tc := range []struct{ ssh, listens, want string }{
		{"", "192.0.2.1:11435", "http://HERE/ui/#c\n"},
		{"192.0.2.9 5 192.0.2.1 22", "192.0.2.1:11435", "http://192.0.2.1:11435/ui/#c\n"},
		{"192.0.2.9 5 192.0.2.1 22", "127.0.0.1:11435", ":HERE "},
	} {
		t.Setenv("SSH_CONNECTION", tc.ssh)
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"code":"c","self":"a","nodes":[{"id":"a","api_addr":"`+tc.listens+`"}]}`)
		}))
		defer node.Close()
		var out strings.Builder
		cmd, here := root(), node.Listener.Addr().String()
		cmd.SetArgs([]string{"ui", "--api", here + "/"})
		cmd.SetOut(&out)
		if err := cmd.ExecuteContext(t.Context()); err != nil || !strings.Contains(out.String(), strings.ReplaceAll(tc.want, "HERE", here)) {
			t.Errorf("%+v: %v\n%s", tc, err, &out)
		}
	}
}
