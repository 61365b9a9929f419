package control

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
)

// must sends a request as the machine's owner, and returns the response to it, which must be a success.
func (k *keyring) must(t *testing.T, route, body string) gjson.Result {
	t.Helper()
	status, text := k.ask(t, cluster.Caller{}, route, body)
	if status >= http.StatusMultipleChoices {
		t.Fatalf("%s %s: got %d %s, want a success", route, body, status, text)
	}
	return gjson.Parse(text)
}

// invite invites cy, and returns the invitation's secret.
func (k *keyring) invite(t *testing.T, fields string) string {
	t.Helper()
	link := k.must(t, "POST /api/v1/invitations", `{"user":"cy","address":"https://example.org"`+fields+`}`).Get("link").Str
	_, secret, _ := strings.Cut(link, "#")
	return secret
}

// accept exchanges an invitation, and returns the description of the key.
func (k *keyring) accept(t *testing.T, invitation string) gjson.Result {
	t.Helper()
	return k.must(t, "POST /api/v1/invitations/accept", `{"invitation":"`+invitation+`","key":"`+cluster.NewSecret()+`"}`)
}

func TestAGuestGetsTheCloudOnlyIfTheInvitationSaysSo(t *testing.T) {
	for fields, want := range map[string]bool{
		``:                    true,
		`,"role":"viewer"`:    true,
		`,"models":["llama"]`: true,
		`,"no_inherit":true`:  true,
		`,"no_reserve":false`: false,
		`,"role":"operator"`:  false,
		`,"role":"admin"`:     false,
	} {
		k := newKeyring(t)
		key := k.accept(t, k.invite(t, fields))
		rotated := k.must(t, "POST /api/v1/keys/"+key.Get("id").Str+"/rotate", "").Get("key")
		_, inBackup := cluster.SplitNoFallback(backup.Of(k.state, noon, true).Users[2].Models)

		got := [3]bool{key.Get("no_reserve").Bool(), rotated.Get("no_reserve").Bool(), inBackup}
		if got != [3]bool{want, want, want} {
			t.Errorf("with %q: the key, its successor and the backup are barred: %v, want %t", fields, got, want)
		}
	}
}

func TestASecondInvitationCanAddTheCloudAndLeavesTheFirstKeyAlone(t *testing.T) {
	k := newKeyring(t)
	first := k.accept(t, k.invite(t, ``))
	second := k.accept(t, k.invite(t, `,"no_reserve":false`))

	_, firstIsBarred := cluster.SplitNoFallback(k.state.Keys[first.Get("id").Str].Models)
	if !firstIsBarred || second.Get("no_reserve").Bool() {
		t.Errorf("got the first key barred: %t, and the second %s; want only the first barred", firstIsBarred, second.Raw)
	}
}

func TestAnInvitationsKeyExpiresAndItsLinkDoesNotOutlastIt(t *testing.T) {
	const day = 24 * time.Hour
	for _, tc := range []struct {
		expires, changedTo string
		link, key          time.Duration // 0 for never
	}{
		{link: day},
		{expires: "30d", link: day, key: 30 * day},
		{expires: "2h", link: 2 * time.Hour, key: 2 * time.Hour},
		{changedTo: "30d", link: day, key: 30 * day},
		{expires: "30d", changedTo: "never", link: day},
	} {
		k := newKeyring(t)
		invitation := k.invite(t, `,"expires":"`+tc.expires+`"`)
		if tc.changedTo != "" {
			k.must(t, "PATCH /api/v1/keys/"+idOf(invitation), `{"expires":"`+tc.changedTo+`"}`)
		}
		link := k.state.Keys[idOf(invitation)].ExpiresAt.Sub(noon)
		key := max(0, k.accept(t, invitation).Get("expires_at").Time().Sub(noon))
		if link != tc.link || key != tc.key {
			t.Errorf("got a link for %s and a key for %s, want %+v", link, key, tc)
		}
	}
}

func TestASecondInvitationDoesNotOutlastTheGuestsKey(t *testing.T) {
	const day = 24 * time.Hour
	for fields, want := range map[string]time.Duration{
		"": 30 * day, `,"expires":"60d"`: 60 * day, `,"expires":"never"`: 0, `,"no_inherit":true`: 0,
	} {
		k := newKeyring(t)
		k.accept(t, k.invite(t, `,"expires":"30d"`))
		if got := max(0, k.state.Keys[idOf(k.invite(t, fields))].KeyExpiresAt.Sub(noon)); got != want {
			t.Errorf("with %q, got a key for %s, want %s", fields, got, want)
		}
	}
}

func TestAKeysExpiryCanBeSetExtendedAndRemoved(t *testing.T) {
	k := newKeyring(t)
	for expires, want := range map[string]time.Time{"2h": noon.Add(2 * time.Hour), "never": {}} {
		for _, secret := range []string{"bob", "expired"} {
			k.must(t, "PATCH /api/v1/keys/"+idOf(secret), `{"expires":"`+expires+`"}`)
			if got := k.state.Keys[idOf(secret)].ExpiresAt; !got.Equal(want) {
				t.Errorf("the key %s, after %s: got %v, want %v", secret, expires, got, want)
			}
		}
	}
}

func TestChangingOneLimitKeepsTheOthersOfEachKey(t *testing.T) {
	k := newKeyring(t)
	k.state.Keyless = map[string]cluster.UserRights{"ann": {Name: "ann", Role: cluster.RoleUser}}
	k.must(t, "PATCH /api/v1/users/ann", `{"limits":["4 streams"]}`)
	k.must(t, "PATCH /api/v1/keys/"+idOf("llama"), `{"limits":["60/m","100/d"]}`)
	k.must(t, "PATCH /api/v1/keys/"+idOf("invited"), `{"limits":["9 tokens/d"]}`)

	for _, step := range []struct{ change, want string }{
		{`{"set_limits":["120/m"]}`, `[["100/d","120/m"],["9 tokens/d","120/m"],["4 streams","120/m"]]`},
		{`{"remove_limits":["requests/m","streams"]}`, `[["100/d"],["9 tokens/d"],null]`},
		{`{"remove_limits":["100/d"],"set_limits":["5 tokens/d"]}`, `[["5 tokens/d"],["5 tokens/d"],["5 tokens/d"]]`},
	} {
		k.must(t, "PATCH /api/v1/users/ann", step.change)
		keys := k.state.Keys
		got, err := json.Marshal([][]cluster.Limit{keys[idOf("llama")].Limits, keys[idOf("invited")].Limits, k.state.Keyless["ann"].Limits})
		if err != nil || string(got) != step.want {
			t.Errorf("after %s: got %s (%v), want %s", step.change, got, err, step.want)
		}
	}
}
