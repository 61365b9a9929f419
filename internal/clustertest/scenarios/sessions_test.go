package scenarios

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
)

// browserSession is what a browser holds after it has signed in or renewed its session.
type browserSession struct{ token, cookie, account string }

func needsKeys(s *clustertest.Setup) { s.Config.Access.Mode = config.AccessRequired }

// asWebUI sends a request to a route below /api/v1/auth, with a key or token, or else with a cookie.
func asWebUI(n *clustertest.Node, route, bearer, cookie string) clustertest.Response {
	r, _ := http.NewRequest("POST", n.URL()+"/api/v1/auth/"+route, nil)
	r.Header.Set(api.PageSecretHeader, "secret")
	if bearer != "" {
		r.Header.Set("Authorization", "Bearer "+bearer)
	} else {
		r.AddCookie(&http.Cookie{Name: api.SessionCookie, Value: cookie})
	}

	resp, err := n.HTTP().Do(r)
	if err != nil {
		return clustertest.Response{Err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return clustertest.Response{Status: resp.StatusCode, Header: resp.Header, Body: string(body), Err: err}
}

func sessionFrom(t *testing.T, got clustertest.Response) browserSession {
	t.Helper()
	cookie, err := http.ParseSetCookie(got.Header.Get("Set-Cookie"))
	if got.Status != 200 || err != nil {
		t.Fatalf("got %v, want a session and a cookie", got)
	}
	return browserSession{gjson.Get(got.Body, "token").Str, cookie.Value, gjson.Get(got.Body, "account").Str}
}

func signsIn(t *testing.T, n *clustertest.Node, key string) browserSession {
	t.Helper()
	return sessionFrom(t, asWebUI(n, "login", key, ""))
}

func signsOut(t *testing.T, n *clustertest.Node, token, cookie string, want int) {
	t.Helper()
	if got := asWebUI(n, "logout", token, cookie); got.Status != want {
		t.Fatalf("sign out at %s: got %v, want %d", n.Name, got, want)
	}
}

// expect checks the status that the token and the cookie get on some nodes.
func (s browserSession) expect(t *testing.T, what string, want int, nodes ...*clustertest.Node) {
	t.Helper()
	for _, n := range nodes {
		byToken := n.Ask("GET", "/api/tags", "", "Authorization", "Bearer "+s.token)
		byCookie := asWebUI(n, "refresh", "", s.cookie)
		if byToken.Status != want || byCookie.Status != want {
			t.Errorf("%s at %s: got %d for the token and %d for the cookie, want %d", what, n.Name, byToken.Status, byCookie.Status, want)
		}
	}
}

// asAdmin returns the body of a successful response.
func asAdmin(t *testing.T, n *clustertest.Node, method, path, body string) gjson.Result {
	t.Helper()
	got := n.Ask(method, "/api/v1"+path, body)
	if got.Status/100 != 2 {
		t.Fatalf("%s %s: got %v, want success", method, path, got)
	}
	return gjson.Parse(got.Body)
}

func guestsKey(t *testing.T, n *clustertest.Node) (secret, id string) {
	t.Helper()
	key := asAdmin(t, n, "POST", "/keys", `{"user":"guest"}`)
	return key.Get("key").Str, key.Get("id").Str
}

func TestSigningOutEndsOneSessionOnEveryNode(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, needsKeys)
		key, id := guestsKey(t, nodes[0])
		first, phone, tablet := signsIn(t, nodes[0], key), signsIn(t, nodes[0], key), signsIn(t, nodes[0], key)

		time.Sleep(time.Minute)
		second := sessionFrom(t, asWebUI(nodes[1], "refresh", "", first.cookie))
		third := sessionFrom(t, asWebUI(nodes[2], "refresh", second.token, ""))
		signsOut(t, nodes[1], third.token, "", 204)
		for _, renewal := range []browserSession{first, second, third} {
			renewal.expect(t, "the ended session", 401, nodes...)
		}

		signsOut(t, nodes[2], "", tablet.cookie, 204)
		tablet.expect(t, "a session that was ended by its cookie", 401, nodes...)
		signsIn(t, nodes[0], key).expect(t, "a new session", 200, nodes...)

		// A rotation with a grace period keeps the old key, and its sign-outs.
		asAdmin(t, nodes[0], "POST", "/keys/"+id+"/rotate", `{"grace":"1h"}`)
		nodes[1].Restart()
		c.AwaitSettled()
		third.expect(t, "the ended session after a rotation and a restart", 401, nodes...)
		phone.expect(t, "another browser of the same key", 200, nodes...)
	})
}

func TestASignOutWithoutAQuorumHoldsOnItsNodeAndSpreadsLater(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, needsKeys)
		key, _ := guestsKey(t, nodes[0])
		session := signsIn(t, nodes[0], key)

		nodes[1].Isolate()
		time.Sleep(time.Minute)
		signsOut(t, nodes[1], session.token, "", 202)
		session.expect(t, "without a quorum", 401, nodes[1])

		nodes[1].Rejoin()
		c.AwaitSettled()
		time.Sleep(15 * time.Second)
		session.expect(t, "once the quorum is back", 401, nodes...)
	})
}

func TestTheMachinesOwnerSignsOutToo(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add(needsKeys)
		session, other := signsIn(t, n, n.Secret()), signsIn(t, n, n.Secret())
		signsOut(t, n, session.token, "", 204)

		time.Sleep(time.Minute)
		session.expect(t, "the ended session", 401, n)
		other.expect(t, "another browser", 200, n)
	})
}

func TestAnAccountLastsUntilItsUserIsRemoved(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, needsKeys)
		n := nodes[0]
		invited := func() string {
			link := asAdmin(t, n, "POST", "/invitations", `{"user":"guest","address":"http://studio:11435"}`).Get("link").Str
			_, invitation, _ := strings.Cut(link, "#")
			key := cluster.NewSecret()
			asAdmin(t, n, "POST", "/invitations/accept", `{"invitation":"`+invitation+`","key":"`+key+`"}`)
			return key
		}

		account := signsIn(t, n, invited()).account
		second, id := guestsKey(t, n)
		keys := map[string]string{
			"a second key":     second,
			"a rotated key":    asAdmin(t, n, "POST", "/keys/"+id+"/rotate", `{"grace":"1h"}`).Get("key.key").Str,
			"a new invitation": invited(),
		}
		for what, key := range keys {
			if got := signsIn(t, nodes[1], key).account; got != account {
				t.Errorf("%s: got the account %q, want %q", what, got, account)
			}
		}

		backup := asAdmin(t, n, "POST", "/backup", "").Raw
		asAdmin(t, n, "DELETE", "/users/guest", "")
		if got := signsIn(t, n, invited()).account; got == account {
			t.Errorf("the next guest: got the account %q, want another one", got)
		}

		fresh := c.New(needsKeys, func(s *clustertest.Setup) { s.Alone = true })
		fresh.Start()
		c.Await("a new cluster", func() bool { return fresh.View().Quorum })
		asAdmin(t, fresh, "POST", "/restore", backup)
		restored, _ := guestsKey(t, fresh)
		if got := signsIn(t, fresh, restored).account; got != account || fresh.State().ClusterID == n.State().ClusterID {
			t.Errorf("after a restore: got the account %q, want %q in another cluster", got, account)
		}
	})
}
