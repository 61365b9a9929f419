package control

import (
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestANewKeyInheritsRestrictionsButNoPrivileges(t *testing.T) {
	const narrow = `{"role":"viewer","models":["a"],"limits":["2/d"],"priority":"low","no_reserve":true}`
	for _, row := range []struct{ user, flags, want string }{
		{narrow, ``, `["viewer",["a"],["2/d"],"low",true]`},
		{narrow, `,"role":"user","limits":["9/m"],"priority":"normal"`, `["user",["a"],["2/d","9/m"],true]`},
		{narrow, `,"limits":["9/d"]`, `["viewer",["a"],["9/d"],"low",true]`},
		{narrow, `,"role":"admin"`, `["administrator",[],["2/d"],"low",true]`},
		{narrow, `,"no_inherit":true`, `["user",[],[]]`},
		{`{"role":"admin","priority":"high"}`, ``, `["user",[],[]]`},
	} {
		for route, more := range map[string]string{"keys": "", "invitations": `,"address":"https://example.org"`} {
			// A guest's invitation is barred from fallback providers without inheriting that.
			want := row.want
			if route == "invitations" && !strings.HasSuffix(want, "true]") {
				want = strings.TrimSuffix(want, "]") + ",true]"
			}

			k := newKeyring(t)
			k.ask(t, cluster.Caller{}, "PATCH /api/v1/users/bob", row.user)
			k.ask(t, cluster.Caller{}, "POST /api/v1/"+route, `{"user":"Bob"`+row.flags+more+`}`)
			_, list := k.ask(t, cluster.Caller{}, "GET /api/v1/keys", "")
			if got := gjson.Get(list, "keys.4.[role,models,limits,priority,no_reserve]").Raw; got != want {
				t.Errorf("%s, %+v: got %s", route, row, got)
			}
		}
	}
}

func TestRotationKeepsTheRightsAndNeverExtendsTheOldKey(t *testing.T) {
	k := newKeyring(t)
	rotate := func(id, body string) (int, string) {
		return k.ask(t, cluster.Caller{}, "POST /api/v1/keys/"+id+"/rotate", body)
	}
	k.ask(t, cluster.Caller{}, "PATCH /api/v1/users/bob", `{"role":"operator","limits":["2/d"]}`)
	before := k.state
	for id, body := range map[string]string{
		idOf("llama"): "", idOf("invited"): "", idOf("expired"): "", "omx_secret": "", idOf("bob"): `{"grace":"soon"}`,
	} {
		status, text := rotate(id, body)
		if status/100 != 4 || k.state != before || strings.Contains(text, "omx_secret") {
			t.Errorf("%s: %d %s", id, status, text)
		}
	}
	for _, grace := range []string{"1h", "1d"} {
		_, text := rotate(idOf("bob"), `{"grace":"`+grace+`"}`)
		made, old := k.state.Keys[idOf(gjson.Get(text, "key.key").Str)], k.state.Keys[idOf("bob")]
		if made.Role != cluster.RoleOperator || len(made.Limits) != 1 || !old.ExpiresAt.Equal(noon.Add(time.Hour)) {
			t.Errorf("grace %s: %s, old key %+v", grace, text, old)
		}
	}
}

func TestARotationDoesNotBringBackAUserWhoIsRemovedMeanwhile(t *testing.T) {
	for _, step := range []string{"create key", "change rights"} {
		k := newKeyring(t)
		k.before = func(c cluster.Command) {
			if c.Kind() == step {
				k.state, _ = k.state.Apply(cluster.Command{At: noon, RevokeKeys: &cluster.RevokeKeys{User: "bob"}})
			}
		}
		status, _ := k.ask(t, cluster.Caller{}, "POST /api/v1/keys/"+idOf("bob")+"/rotate", `{"grace":"1d"}`)
		if left := keysOf(k.state, &cluster.ChangeRights{User: "bob"}); status != 404 || len(left) > 0 {
			t.Errorf("removed before %q: got the status %d and %d keys, want 404 and none", step, status, len(left))
		}
	}
}

func TestARestoredUsersRestrictionsYieldToTheRequest(t *testing.T) {
	for flags, want := range map[string]string{
		``:                   `["operator",["a"]]`,
		`,"role":"admin"`:    `["administrator",[]]`,
		`,"no_inherit":true`: `["operator",[]]`,
	} {
		k := newKeyring(t)
		k.state.Keyless = map[string]cluster.UserRights{"eve": {Name: "eve", Role: cluster.RoleOperator, Models: []string{"a"}}}
		_, key := k.ask(t, cluster.Caller{}, "POST /api/v1/keys", `{"user":"eve"`+flags+`}`)
		if got := gjson.Get(key, "[role,models]").Raw; got != want {
			t.Errorf("with %q: got %s, want %s", flags, got, want)
		}
	}
}

func TestNoInheritAloneDoesNotLetARestoredUserAdminister(t *testing.T) {
	k := newKeyring(t)
	k.state.Keyless = map[string]cluster.UserRights{"eve": {Name: "eve", Role: cluster.RoleAdministrator, Models: []string{"a"}}}
	_, key := k.ask(t, cluster.Caller{}, "POST /api/v1/keys", `{"user":"eve","no_inherit":true}`)
	if got := gjson.Get(key, "[role,models]").Raw; got != `["operator",[]]` {
		t.Errorf("got %s", got)
	}
}
