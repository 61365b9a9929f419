package access

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestASessionEndsWithItsKeyOrNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newUsers(t, GuardConfig{})
		key := p.key(t, "alice", cluster.RoleOperator)
		ask := func(session string) int {
			r := httptest.NewRequest("POST", "/api/pull", nil)
			r.Header.Set("Authorization", "Bearer "+session)
			status, _ := p.ask(r)
			return status
		}
		issue := func(s Sessions, clusterID string) string {
			caller, err := p.guard.identifyBearer(key)
			if err != nil {
				t.Fatal(err)
			}
			text, _, err := s.Issue(caller, clusterID, "", time.Now())
			if err != nil {
				t.Fatal(err)
			}
			return text
		}
		session := issue(p.sessions, p.state.ClusterID)
		if got := ask(session); got != 200 {
			t.Errorf("a session: %d", got)
		}
		_, foreign, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		parts := strings.Split(session, ".")
		none := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none","typ":"JWT"}`))
		for name, text := range map[string]string{
			"signed by a stranger":  issue(Sessions{Self: "node", Key: foreign}, p.state.ClusterID),
			"of another cluster":    issue(p.sessions, "other"),
			"of a node that is out": issue(Sessions{Self: "removed", Key: p.sessions.Key}, p.state.ClusterID),
			"alg: none":             none + "." + parts[1] + ".",
			"with its signature":    none + "." + parts[1] + "." + parts[2],
			"cut short":             session[:len(session)-4],
		} {
			if got := ask(text); got != 401 {
				t.Errorf("%s: %d", name, got)
			}
		}
		time.Sleep(sessionTTL + 10*time.Minute) // another node's clock may differ
		if got := ask(session); got != 200 {
			t.Errorf("ten minutes after its end, which is the difference of two clocks: %d", got)
		}
		time.Sleep(10 * time.Minute)
		if got := ask(session); got != 401 {
			t.Errorf("long after its end: %d", got)
		}
		session = issue(p.sessions, p.state.ClusterID)
		p.do(t, cluster.Command{RevokeKeys: &cluster.RevokeKeys{User: "alice"}})
		if got := ask(session); got != 401 {
			t.Errorf("after its key was revoked: %d", got)
		}
	})
}

func TestTheCookieOnlyRenewsSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newUsers(t, GuardConfig{})
		caller, err := p.guard.identifyBearer(p.key(t, "alice", cluster.RoleAdministrator))
		if err != nil {
			t.Fatal(err)
		}
		kept, _, err := p.sessions.Issue(caller, p.state.ClusterID, "half", time.Now())
		if err != nil {
			t.Fatal(err)
		}
		half := "half"
		ask := func(path, cookie, bearer string) int {
			r := httptest.NewRequest("POST", path, nil)
			if cookie != "" {
				r.AddCookie(&http.Cookie{Name: api.SessionCookie, Value: cookie})
				r.Header.Set(api.PageSecretHeader, half)
			}
			if bearer != "" {
				r.Header.Set("Authorization", "Bearer "+bearer)
			}
			status, _ := p.ask(r)
			return status
		}
		for name, tc := range map[string]struct {
			path, cookie, bearer string
			want                 int
		}{
			"a new session":           {api.RefreshPath, kept, "", 200},
			"another route":           {"/api/v1/tokens", kept, "", 401},
			"as a session":            {"/api/v1/tokens", "", kept, 401},
			"a session as the cookie": {api.RefreshPath, issued(t, p, caller), "", 401},
		} {
			if got := ask(tc.path, tc.cookie, tc.bearer); got != tc.want {
				t.Errorf("%s: %d", name, got)
			}
		}
		half = "" // a page on another port of the machine has the cookie, but not this text
		if got := ask(api.RefreshPath, kept, ""); got != 401 {
			t.Errorf("the cookie alone: %d", got)
		}
		half = "half"
		time.Sleep(cluster.SessionTTL + 2*sessionTTL)
		if got := ask(api.RefreshPath, kept, ""); got != 401 {
			t.Errorf("after a month: %d", got)
		}
	})
}

func TestACookieOfAnEarlierReleaseEndsWithTheSessionThatItHasRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newUsers(t, GuardConfig{})
		caller, err := p.guard.identifyBearer(p.key(t, "alice", cluster.RoleUser))
		if err != nil {
			t.Fatal(err)
		}

		// A caller without a Session gets the claims of 0.10.0.
		renew := func(cookie, pageSecret string) (cluster.Caller, error) {
			return p.sessions.caller(cookie, pageSecret, p.state, time.Now())
		}
		laptop, _, _ := p.sessions.Issue(caller, p.state.ClusterID, "laptop", time.Now())
		phone, _, _ := p.sessions.Issue(caller, p.state.ClusterID, "phone", time.Now())
		renewed, err := renew(laptop, "laptop")
		if err != nil {
			t.Fatal(err)
		}

		r := httptest.NewRequest("POST", "/api/v1/auth/logout", nil)
		r.Header.Set("Authorization", "Bearer "+issued(t, p, renewed))
		time.Sleep(24 * time.Hour) // the laptop has slept, and its token has expired
		p.sessions.SignOut(r)

		if _, err := renew(laptop, "laptop"); err == nil {
			t.Error("got a session for the laptop's cookie, want none")
		}
		if _, err := renew(phone, "phone"); err != nil {
			t.Errorf("got %v for the phone's cookie, want a session", err)
		}
	})
}

func issued(t *testing.T, p *users, caller cluster.Caller) string {
	t.Helper()
	text, _, err := p.sessions.Issue(caller, p.state.ClusterID, "", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestACodeSignsInOnceWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newUsers(t, GuardConfig{})
		ask := func(bearer string) int {
			r := httptest.NewRequest("POST", "/api/v1/tokens", nil)
			r.Header.Set("Authorization", "Bearer "+bearer)
			status, _ := p.ask(r)
			return status
		}
		code, late := p.guard.NewCode(machineOwner), p.guard.NewCode(machineOwner)
		if first, second := ask(code), ask(code); first != 200 || second != 401 {
			t.Errorf("a code: %d, then %d", first, second)
		}
		time.Sleep(codeTTL)
		if got := ask(late); got != 401 {
			t.Errorf("a code that is a minute old: %d", got)
		}
		if got := ask(issued(t, p, machineOwner)); got != 200 {
			t.Errorf("the session of the person at the machine: %d", got)
		}
		session := issued(t, p, machineOwner)
		p.guard.sessions.Self = "mini" // now the entry node is mini, and node is another member
		if got := ask(session); got != 401 {
			t.Errorf("the session of the person at another machine: %d", got)
		}
	})
}
