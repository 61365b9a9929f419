package main

import (
	"cmp"
	"net/http"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
)

func TestOnlyAnOwnerOrOperatorChangesAnotherMachinesOriginal(t *testing.T) {
	noKey := func(*library) string { return "" }
	localSecret := func(l *library) string { return l.a.Secret() }
	operatorsKey := func(l *library) string {
		var key api.Key
		if err := l.a.API().Call(l.t.Context(), "POST", "/api/v1/keys", api.KeyRequest{User: "bob", Role: "operator"}, &key); err != nil {
			l.t.Fatal(err)
		}
		return key.Key
	}

	for name, tc := range map[string]struct {
		mode      string
		key       func(*library) string
		isRefused bool
	}{
		"a local program without a key": {key: noKey, isRefused: true},
		"the owner":                     {key: localSecret},
		"an operator's key":             {key: operatorsKey},
		"access.mode trusted":           {mode: config.AccessTrusted, key: noKey},
		"access.mode open":              {mode: config.AccessOpen, key: noKey},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				key := tc.key(l)
				for _, change := range changesOfOriginals(l) {
					got := l.a.Ask(change.method, change.path, change.body, "Authorization", "Bearer "+key)
					time.Sleep(replicating)

					want := change.after
					if tc.isRefused {
						want = change.before
						wantStatus(l.t, got, http.StatusForbidden, "needs the node's owner or an operator's API key", "sudo", "OLLAMAMAX_TOKEN")
					}
					if now := l.digestOn(l.b, change.model); now != want {
						l.t.Errorf("%s: got %v, and %.8q on b, want %.8q", change.path, got, now, want)
					}
				}
			}, func(s *clustertest.Setup) { s.Config.Access.Mode = cmp.Or(tc.mode, s.Config.Access.Mode) })
		})
	}
}

// changeOfOriginal is a request that changes an original on the node b.
type changeOfOriginal struct {
	method, path, body string
	model              string
	before, after      string // the digests on b
}

// changesOfOriginals gives b an original for each of `update`, `place --remove` and `rm --everywhere`, and returns their requests.
func changesOfOriginals(l *library) []changeOfOriginal {
	l.publish("updated", 1)
	updated := l.addAsUser(l.b, "updated", 1)
	l.addAsUser(l.c, "removed", 2)
	removed := l.addAsUser(l.b, "removed", 2)
	deleted := l.addAsUser(l.b, "deleted", 3)
	shown := l.model("deleted").Get(`{"replicas":replicas.#.{node,digest,added_by_user}}`).Raw

	return []changeOfOriginal{
		{"POST", "/api/v1/updates", `{"models":["updated"]}`, "updated", updated, l.publish("updated", 4)},
		{"PUT", "/api/v1/models/removed/placement", `{"remove":"b"}`, "removed", removed, ""},
		{"POST", "/api/v1/models/deleted/delete", shown, "deleted", deleted, ""},
	}
}
