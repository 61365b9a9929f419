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
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// users is a cluster with keys, and a guard with every route.
type users struct {
	state    *cluster.State
	guard    *Guard
	machine  string
	sessions Sessions
	served   *http.Request // the last request that reached a route
	noted    []string
}

func (p *users) do(t *testing.T, c cluster.Command) {
	t.Helper()
	if c.At.IsZero() {
		c.At = time.Now()
	}
	next, err := p.state.Apply(c)
	if err != nil {
		t.Fatal(err)
	}
	p.state = next
}

// key creates a key and returns its text.
func (p *users) key(t *testing.T, user string, role cluster.UserRole) string {
	t.Helper()
	secret := cluster.NewSecret()
	p.do(t, cluster.Command{CreateKey: &cluster.CreateKey{Key: cluster.Key{User: user, Role: role, Kind: cluster.SecretKey, Hash: cluster.HashSecret(secret)}}})
	return secret
}

func newUsers(t *testing.T, cfg GuardConfig) *users {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	p := &users{state: cluster.NewState(), sessions: Sessions{Self: "node", Key: private, PublicKey: func(cluster.NodeID) (ed25519.PublicKey, error) { return public, nil }}}
	p.sessions.SignOuts = &SignOuts{State: func() *cluster.State { return p.state }}
	p.do(t, cluster.NewFound(time.Now(), "node", "node", nil))
	p.machine = cluster.NewSecret()
	p.guard = NewGuard(cfg, p.sessions, p.machine, func() *cluster.State { return p.state }, func(r *http.Request, what string, status int, refused bool) {
		p.noted = append(p.noted, fmt.Sprint(cluster.CallerOf(r.Context()).User, " ", r.Method, " ", r.URL.Path, " ", status, " ", refused))
	})
	routes := p.guard.Routes(func(w http.ResponseWriter, _ *http.Request, status int, message, hint string) {
		w.WriteHeader(status)
		fmt.Fprint(w, message+": "+hint)
	})
	for pattern := range Permissions {
		routes.HandleFunc(pattern, func(_ http.ResponseWriter, r *http.Request) { p.served = r })
	}
	return p
}

func (p *users) ask(r *http.Request) (status int, text string) {
	p.served = nil
	w := httptest.NewRecorder()
	p.guard.ServeHTTP(w, r)
	if (p.served != nil) != (w.Code == http.StatusOK) {
		return 0, "a refused request reached its route"
	}
	return w.Code, w.Body.String()
}

// example returns a request that matches a pattern.
func example(pattern string) *http.Request {
	method, path, ok := strings.Cut(pattern, " ")
	if !ok {
		method, path = http.MethodPost, pattern
	}
	path = strings.NewReplacer("{$}", "", "{", "", "}", "").Replace(path)
	if pattern == "/" || pattern == "/api/v1/" {
		path += "unknown"
	}
	return httptest.NewRequest(method, path, nil)
}

func TestOnlyWrongKeysAreSlowedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newUsers(t, GuardConfig{})
		key := p.key(t, "alice", cluster.RoleUser)
		ask := func(from, key string) int {
			r := httptest.NewRequest("POST", "/api/chat", nil)
			r.RemoteAddr = from
			r.Header.Set("Authorization", "Bearer "+key)
			status, _ := p.ask(r)
			return status
		}
		refused := map[int]int{}
		for range 1000 {
			refused[ask("192.0.2.1:5", cluster.NewSecret())]++
		}
		if refused[401] != wrongKeysAtOnce || refused[429] != 1000-wrongKeysAtOnce {
			t.Errorf("a thousand wrong keys: %v", refused)
		}
		if got := ask("192.0.2.1:5", key); got != 200 {
			t.Errorf("a person behind the same address: %d", got)
		}
		if got := ask("192.0.2.2:5", "omx_wrong"); got != 401 {
			t.Errorf("a wrong key from elsewhere: %d", got)
		}
		time.Sleep(wrongKeyEvery)
		if got := ask("192.0.2.1:5", "omx_wrong"); got != 401 {
			t.Errorf("after a pause: %d", got)
		}
	})
}

func TestHostileRequestsReachNoRoute(t *testing.T) {
	p := newUsers(t, GuardConfig{FreeClients: true, FreeLocal: true})
	key := p.key(t, "alice", cluster.RoleUser)
	for _, tc := range []struct {
		name, method, path string
		header             http.Header
		want               int
	}{
		{"dots", "GET", "/api/v1/health/../tokens", nil, 400},
		{"escaped dots", "GET", "/v1/models/%2e%2e", nil, 400},
		{"escaped dots and slashes", "POST", "/api/blobs/..%2f..%2fapi%2fpull", nil, 400},
		{"double slashes", "GET", "//api/v1/tokens", nil, 307},
		{"an escaped name", "GET", "/api/%761/tokens", nil, 401},
		{"two keys", "GET", "/api/v1/tokens", http.Header{"Authorization": {"Bearer " + key, "Bearer " + p.machine}}, 401},
		{"a program on the machine", "GET", "/api/v1/nodes", nil, 200},
		{"a proxy on the machine", "GET", "/api/v1/nodes", http.Header{"X-Forwarded-For": {"127.0.0.1"}}, 401},
		{"a proxy's client with a key", "GET", "/api/v1/nodes", http.Header{"X-Forwarded-For": {"192.0.2.1"}, "Authorization": {"bearer  " + key}}, 200},
	} {
		r := httptest.NewRequest(tc.method, tc.path, nil)
		r.RemoteAddr, r.Host = "127.0.0.1:5", "127.0.0.1:11435"
		for name, values := range tc.header {
			r.Header[name] = values
		}
		if status, text := p.ask(r); status != tc.want {
			t.Errorf("%s: %d %s, want %d", tc.name, status, text, tc.want)
		}
	}
}

func TestChangesAndRefusalsAreRecorded(t *testing.T) {
	p := newUsers(t, GuardConfig{})
	key := p.key(t, "alice", cluster.RoleOperator)
	for _, r := range []*http.Request{
		httptest.NewRequest("POST", "/api/pull", nil), httptest.NewRequest("POST", "/api/chat", nil), httptest.NewRequest("GET", "/api/v1/nodes", nil),
		httptest.NewRequest("POST", "/api/v1/nodes/b/drain", nil), httptest.NewRequest("POST", "/api/v1/tokens", nil),
	} {
		r.Header.Set("Authorization", "Bearer "+key)
		p.ask(r)
	}
	p.ask(httptest.NewRequest("POST", "/api/chat", nil))
	p.ask(httptest.NewRequest("GET", "/api/v1/health", nil))
	want := []string{"alice POST /api/pull 200 false", "alice POST /api/v1/nodes/b/drain 200 false", "alice POST /api/v1/tokens 403 true", " POST /api/chat 401 true"}
	if diff := cmp.Diff(want, p.noted); diff != "" {
		t.Error(diff)
	}
}

// BenchmarkGuard measures how long it takes to identify a caller among 100,000 keys.
func BenchmarkGuard(b *testing.B) {
	state := cluster.NewState()
	for i := range 100_000 {
		hash := cluster.HashSecret(fmt.Sprint(i))
		id := cluster.KeyID(hash)
		state.Keys[id] = cluster.Key{ID: id, Hash: hash, User: "u", Role: cluster.RoleUser, Kind: cluster.SecretKey}
	}
	secret := cluster.NewSecret()
	hash := cluster.HashSecret(secret)
	state.Keys[cluster.KeyID(hash)] = cluster.Key{ID: cluster.KeyID(hash), Hash: hash, User: "alice", Role: cluster.RoleUser, Kind: cluster.SecretKey}
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		b.Fatal(err)
	}
	signer, err := ssh.NewSignerFromKey(private)
	if err != nil {
		b.Fatal(err)
	}
	hash = cluster.HashSecret(string(signer.PublicKey().Marshal()))
	state.Keys[cluster.KeyID(hash)] = cluster.Key{ID: cluster.KeyID(hash), Hash: hash, User: "bob", Role: cluster.RoleUser, Kind: cluster.SSHKey}
	guard := NewGuard(GuardConfig{}, Sessions{}, "", func() *cluster.State { return state }, nil)
	guard.Routes(nil).HandleFunc("/api/chat", func(http.ResponseWriter, *http.Request) {})
	ts := fmt.Sprint(time.Now().Unix())
	signature, err := signer.Sign(rand.Reader, []byte("POST,/api/chat?ts="+ts))
	if err != nil {
		b.Fatal(err)
	}
	for name, credential := range map[string]string{
		"key": "Bearer " + secret, "signature": base64.StdEncoding.EncodeToString(signer.PublicKey().Marshal()) + ":" + base64.StdEncoding.EncodeToString(signature.Blob),
	} {
		b.Run(name, func(b *testing.B) {
			r, w := httptest.NewRequest("POST", "/api/chat?ts="+ts, nil), httptest.NewRecorder()
			for b.Loop() {
				r.Header["Authorization"] = []string{credential}
				guard.ServeHTTP(w, r)
			}
			if w.Code != 200 {
				b.Fatal(w.Code)
			}
		})
	}
}

func TestAnEndedSessionDoesNotLockOutALocalBrowser(t *testing.T) {
	p := newUsers(t, GuardConfig{FreeClients: true, FreeLocal: true})
	cookie, _, err := p.sessions.Issue(cluster.Caller{Key: "revoked"}, p.state.ClusterID, "half", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequest("POST", "http://127.0.0.1"+api.RefreshPath, nil)
	r.RemoteAddr = "127.0.0.1:5"
	r.Header.Set(api.PageSecretHeader, "half")
	r.AddCookie(&http.Cookie{Name: api.SessionCookie, Value: cookie})
	if status, text := p.ask(r); status != http.StatusOK || cluster.CallerOf(p.served.Context()).Key != "" {
		t.Errorf("got %d %s, want a request without a key", status, text)
	}
}
