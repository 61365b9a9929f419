package control

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// keyring is the operators' API around a State.
type keyring struct {
	mux   *http.ServeMux
	state *cluster.State
	// before runs before each command.
	before func(cluster.Command)
}

// newKeyring gives ann three keys, whose secrets are their descriptions, and bob one.
func newKeyring(t *testing.T) *keyring {
	t.Helper()
	k := &keyring{http.NewServeMux(), cluster.NewState(), func(cluster.Command) {}}
	k.state.ClusterID = "c"
	apply := func(_ context.Context, c cluster.Command) (err error) {
		k.before(c)
		k.state, err = k.state.Apply(c)
		return err
	}
	for secret, key := range map[string]cluster.Key{
		"llama":   {User: "ann", Kind: cluster.SSHKey, Models: []string{"llama*"}, ExpiresAt: noon.Add(time.Hour)},
		"invited": {User: "ann", Kind: cluster.Invitation},
		"expired": {User: "ann", Kind: cluster.SecretKey, ExpiresAt: noon.Add(-time.Minute)},
		"bob":     {User: "bob", Kind: cluster.SecretKey},
	} {
		key.Role, key.Hash = cluster.RoleUser, cluster.HashSecret(secret)
		if err := apply(t.Context(), cluster.Command{At: noon.Add(-time.Hour), CreateKey: &cluster.CreateKey{Key: key}}); err != nil {
			t.Fatal(err)
		}
	}
	view := cluster.NewView("a", noon, []*cluster.Node{{ID: "a"}, {ID: "b"}})
	New(Deps{
		Gatherer: prometheus.NewRegistry(), Now: func() time.Time { return noon },
		View: func() *cluster.View { return view }, State: func() *cluster.State { return k.state },
		WakeVoters: func(context.Context) {}, CatchUp: func(context.Context) error { return nil },
		Reachable: func() []string { return nil },
		Apply:     apply,
		Meter:     noMeter{},
		Usage: func(context.Context, int) ([]api.Usage, []string) {
			return []api.Usage{{User: "ann", Model: "llama3"}, {User: "ann", Model: hidden}, {User: "bob", Model: "llama3"}, {Model: "llama3"}}, nil
		},
	}).Register(k.mux)
	return k
}

// noMeter is the meter of a node without quotas.
type noMeter struct{}

func (noMeter) Quotas([]cluster.Key) []api.Quota { return nil }
func (noMeter) UserLimits() []cluster.Limit      { return nil }

func (k *keyring) ask(t *testing.T, who cluster.Caller, route, body string) (int, string) {
	method, path, _ := strings.Cut(route, " ")
	w := httptest.NewRecorder()
	k.mux.ServeHTTP(w, httptest.NewRequestWithContext(cluster.WithCaller(t.Context(), who), method, path, strings.NewReader(body)))
	return w.Code, w.Body.String()
}

func idOf(secret string) string { return cluster.KeyID(cluster.HashSecret(secret)) }

func TestAChangeOfAUsersRightsReachesEachOfTheirKeys(t *testing.T) {
	k := newKeyring(t)
	const change = `{"role":"operator","limits":["5/m"],"no_reserve":true}`
	if status, text := k.ask(t, cluster.Caller{}, "PATCH /api/v1/users/Ann", change); status != http.StatusOK {
		t.Fatalf("%d %s", status, text)
	}
	for secret, want := range map[string]cluster.UserRole{"llama": cluster.RoleOperator, "invited": cluster.RoleOperator, "bob": cluster.RoleUser} {
		if got := k.state.Keys[idOf(secret)].Role; got != want {
			t.Errorf("the key %s has the role %q, want %q", secret, got, want)
		}
	}
}

func TestARefusedChangeOfRightsChangesNothing(t *testing.T) {
	secret := cluster.NewSecret()
	for _, tc := range []struct {
		who              cluster.Caller
		path, body, says string
		status           int
	}{
		{path: "users/ann", body: `{}`, status: 400, says: "changes nothing"},
		{path: "users/ann", body: `{"role":""}`, status: 400, says: "use viewer"},
		{path: "users/ann", body: `{"priority":"top"}`, status: 400, says: "use high"},
		{path: "users/ann", body: `{"limits":["1/m","2/m"]}`, status: 400, says: "two limits"},
		{path: "users/ann", body: `{"models":["!reserve"]}`, status: 400, says: "pattern"},
		{path: "users/ann", body: `{"no_reserve":true,"models":[` + strings.Repeat(`"m",`, 99) + `"m"]}`, status: 400, says: "give fewer"},
		{path: "users/ann", body: `{"set_limits":["1/m","2/m"]}`, status: 400, says: "two limits"},
		{path: "users/ann", body: `{"set_limits":["1/m"],"limits":[]}`, status: 400, says: "either"},
		{path: "users/ann", body: `{"set_limits":["1/m"],"remove_limits":["requests/m"]}`, status: 400, says: "both set and removed"},
		{path: "users/ann", body: `{"remove_limits":["tokens"]}`, status: 400, says: "tokens/d"},
		{path: "users/ann", body: `{"remove_limits":[""]}`, status: 400, says: "tokens/d"},
		{path: "users/ann", body: `{"expires":"1d"}`, status: 400, says: "one API key"},
		{path: "keys/" + idOf("llama"), body: `{"expires":""}`, status: 400, says: "a duration"},
		{path: "keys/" + idOf("llama"), body: `{"expires":"-1d"}`, status: 400, says: "a duration"},
		{path: "users/eve", body: `{"set_limits":["1/m"]}`, status: 404, says: "no user named eve"},
		{path: "users/eve", body: `{"role":"user"}`, status: 404, says: "no user named eve"},
		{path: "keys/" + secret, body: `{"role":"user"}`, status: 400, says: "not the id"},
		{who: cluster.Caller{NoFallback: true}, path: "users/ann", body: `{"no_reserve":false}`, status: 403, says: "without access to fallback providers"},
	} {
		k := newKeyring(t)
		before := k.state
		status, text := k.ask(t, tc.who, "PATCH /api/v1/"+tc.path, tc.body)
		if status != tc.status || !strings.Contains(text, tc.says) || strings.Contains(text, secret) || k.state != before {
			t.Errorf("%s %.40s: %d %s", tc.path, tc.body, status, text)
		}
	}
}

func TestUsersSeeOnlyTheirOwnUsage(t *testing.T) {
	k := newKeyring(t)
	for _, tc := range []struct {
		who  cluster.Caller
		want []api.Usage
	}{
		{cluster.Caller{User: "bob", Key: idOf("bob")}, []api.Usage{{User: "bob", Model: "llama3"}}},
		{cluster.Caller{User: "ann", Key: idOf("llama"), Models: []string{"llama*"}}, []api.Usage{{User: "ann", Model: "llama3"}}},
		{cluster.Caller{}, []api.Usage{}},
	} {
		var me api.Me
		_, text := k.ask(t, tc.who, "GET /api/v1/me", "")
		if err := json.Unmarshal([]byte(text), &me); err != nil || !cmp.Equal(me.Usage, tc.want) {
			t.Errorf("%q gets %s (%v)", tc.who.User, text, err)
		}
	}
}

func TestAnInvitationTakesOnlyAWebAddress(t *testing.T) {
	for address, says := range map[string]string{
		"https://example.org/ai/":  `"link":"https://example.org/ai/ui/invite#omx_`,
		"":                         "--listen",
		"javascript:alert(1)":      "give one like",
		"studio:11435":             "begin with http://",
		"http://:11435":            "does not name a machine",
		"http://0.0.0.0:11435":     "does not name a machine",
		"http://[::]:11435":        "does not name a machine",
		"http://11435":             "does not name a machine",
		"example.org":              "give one like",
		"http://me:pw@example.org": "give one like",
		"http://example.org/#":     "give one like",
		"http://example.org/" + strings.Repeat("a", maxAddress): "at most 500 bytes",
	} {
		body := marshal(api.InvitationRequest{User: "cy", Address: address})
		if _, text := newKeyring(t).ask(t, cluster.Caller{}, "POST /api/v1/invitations", string(body)); !strings.Contains(text, says) {
			t.Errorf("%.40q: %s", address, text)
		}
	}
}
