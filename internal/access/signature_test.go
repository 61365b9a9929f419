package access

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// signed returns a request with a signature of the ollama command's form.
func signed(t *testing.T, signer ssh.Signer, method, path string, at time.Time) *http.Request {
	t.Helper()
	ts := fmt.Sprint(at.Unix())
	signature, err := signer.Sign(rand.Reader, []byte(method+","+path+"?ts="+ts))
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequest(method, path+"?ts="+ts, nil)
	r.Header.Set("User-Agent", "ollama/0.33.0")
	r.Header.Set("Authorization", base64.StdEncoding.EncodeToString(signer.PublicKey().Marshal())+":"+base64.StdEncoding.EncodeToString(signature.Blob))
	return r
}

func newSigner(t *testing.T) ssh.Signer {
	t.Helper()
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := ssh.NewSignerFromKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return signer
}

func TestTheOllamaCommandSignsIn(t *testing.T) {
	p, laptop := newUsers(t, GuardConfig{}), newSigner(t)
	now := time.Now()
	if status, text := p.ask(signed(t, laptop, "POST", "/api/chat", now)); status != http.StatusForbidden || !strings.Contains(text, "ollamamax key add NAME 'ssh-ed25519 AAAA") {
		t.Errorf("before it is added: %d %s", status, text)
	}
	r := httptest.NewRequest("POST", "/api/chat", nil)
	r.Header.Set("User-Agent", "ollama/0.33.0")
	if status, text := p.ask(r); status != http.StatusForbidden || !strings.Contains(text, "set OLLAMA_HOST=http://"+r.Host+"/key/KEY") {
		t.Errorf("without a signature: %d %s", status, text)
	}
	p.do(t, cluster.Command{CreateKey: &cluster.CreateKey{Key: cluster.Key{User: "alice", Role: cluster.RoleUser, Kind: cluster.SSHKey, Hash: cluster.HashSecret(string(laptop.PublicKey().Marshal()))}}})
	altered := func(change func(r *http.Request)) *http.Request {
		r := signed(t, laptop, "POST", "/api/chat", now)
		change(r)
		return r
	}
	for name, tc := range map[string]struct {
		r    *http.Request
		want int
	}{
		"signed":                 {signed(t, laptop, "POST", "/api/chat", now), 200},
		"a clock that is slow":   {signed(t, laptop, "POST", "/api/chat", now.Add(-14*time.Minute)), 200},
		"a clock that is fast":   {signed(t, laptop, "POST", "/api/chat", now.Add(14*time.Minute)), 200},
		"an old signature":       {signed(t, laptop, "POST", "/api/chat", now.Add(-16*time.Minute)), 403},
		"for another path":       {altered(func(r *http.Request) { r.URL.Path = "/api/generate" }), 403},
		"for another method":     {altered(func(r *http.Request) { r.Method = "PUT" }), 403},
		"with another parameter": {altered(func(r *http.Request) { r.URL.RawQuery += "&force=true" }), 403},
		"with another time":      {altered(func(r *http.Request) { r.URL.RawQuery = "ts=" + fmt.Sprint(now.Unix()+1) }), 403},
		"without its second half": {altered(func(r *http.Request) {
			r.Header.Set("Authorization", strings.SplitAfter(r.Header.Get("Authorization"), ":")[0])
		}), 403},
		"of another's key":            {signed(t, newSigner(t), "POST", "/api/chat", now), 403},
		"for what takes another role": {signed(t, laptop, "POST", "/api/pull", now), 403},
	} {
		if status, text := p.ask(tc.r); status != tc.want {
			t.Errorf("%s: %d %s", name, status, text)
		} else if status == 200 && cluster.CallerOf(p.served.Context()).User != "alice" {
			t.Errorf("%s: served for %+v", name, cluster.CallerOf(p.served.Context()))
		}
	}
	// Where no key is needed, the guard ignores signatures, as Ollama does.
	if status, text := newUsers(t, GuardConfig{FreeClients: true}).ask(signed(t, laptop, "POST", "/api/chat", now)); status != 200 {
		t.Errorf("on loopback: %d %s", status, text)
	}
}
