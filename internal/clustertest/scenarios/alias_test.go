package scenarios

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func withAliases(aliases map[string][]string) clustertest.Option {
	return func(s *clustertest.Setup) { s.Config.Schedule.Aliases = aliases }
}

// listedAt returns the names in a node's /api/tags or /v1/models, sorted.
func listedAt(n *clustertest.Node, path string) string {
	var names []string
	for _, name := range gjson.Get(n.Ask("GET", path, "").Body, "[models.#.name,data.#.id]|@flatten").Array() {
		names = append(names, name.Str)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestAliasesAreListedWithTheDetailsOfTheirModels(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		aliases := withAliases(map[string][]string{
			"chat": {"huge", "big", "m"}, "openai/GPT-4o": {"big"}, "none": {"huge"}, "m": {"big"},
		})
		nodes := c.Start(2, clustertest.Only("b", clustertest.Models("big")), aliases)
		a, b := nodes[0], nodes[1]
		lists := func(path, want string) {
			t.Helper()
			if got := listedAt(a, path); got != want {
				t.Errorf("%s has %q, want %q", path, got, want)
			}
		}
		record := func(name string) gjson.Result {
			return gjson.Get(a.Ask("GET", "/api/tags", "").Body, `models.#(name=="`+name+`")`)
		}
		lists("/api/tags", "big:latest chat:latest m:latest openai/GPT-4o:latest")
		lists("/v1/models", "big:latest chat m:latest openai/GPT-4o")
		chat, big := record("chat:latest"), record("big:latest")
		const details = "[size,details,modified_at,capabilities]"
		if chat.Get("model").Str != "chat:latest" || chat.Get(details).Raw != big.Get(details).Raw {
			t.Errorf("the alias is %s, and its model %s", chat, big)
		}
		digest := chat.Get("digest").Str
		if len(digest) != 64 || digest == big.Get("digest").Str || digest == record("openai/GPT-4o:latest").Get("digest").Str {
			t.Errorf("the alias has no digest of its own: %s", chat)
		}
		for _, name := range []string{"chat", "chat:latest", "openai/GPT-4o"} {
			if r := a.Ask("GET", "/v1/models/"+name, ""); r.Status != http.StatusOK || gjson.Get(r.Body, "id").Str != name {
				t.Errorf("/v1/models/%s: %v", name, r)
			}
			expect(t, http.StatusOK, a.Ask("POST", "/api/show", `{"model":"`+name+`"}`))
		}
		expect(t, http.StatusNotFound, a.Ask("GET", "/v1/models/none", ""))

		b.Kill()
		time.Sleep(time.Minute)
		lists("/api/tags", "chat:latest m:latest")
		if record("chat:latest").Get("digest").Str == digest {
			t.Error("the alias has kept its digest with another model")
		}
	})
}

func TestAnAliasIsNeverTakenForAModelOfTheRegistry(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		publish := func(name string, seed uint64) string {
			digest, err := enginetest.WriteModel(c.Registry().Dir, name, 1<<16, seed)
			if err != nil {
				t.Fatal(err)
			}
			return digest
		}
		for _, name := range []string{"chat", "later", "small", "own"} {
			publish(name, 1)
		}
		aliases := withAliases(map[string][]string{"chat": {"huge", "m"}, "later": {"huge", "small"}, "own": {"own", "m"}})
		a := c.Start(2, aliases, func(s *clustertest.Setup) {
			s.Config.Models.Mirror = c.Registry().URL
			s.Engine.Folder = t.TempDir()
			if _, err := enginetest.WriteModel(s.Engine.Folder, "m", 1<<16, 2); err != nil {
				t.Fatal(err)
			}
		})[0]
		holds := func(name string) bool { return len(a.View().Holders(name)) > 0 }
		pull := func(name string) {
			t.Helper()
			expect(t, http.StatusOK, a.Ask("POST", "/api/pull", `{"name":"`+name+`","stream":false}`))
		}
		pull("chat:latest") // no registry knows m
		pull("later")       // none of its models is there
		pull("own")         // it names itself
		if holds("chat") || holds("later") || !holds("small") || !holds("own") {
			t.Errorf("after the pulls, the cluster has %s", listedAt(a, "/v1/models"))
		}
		has := func(name, digest string) bool { return a.View().Holds(a.View().Self, name, digest) }
		newer, unrelated := publish("small", 3), publish("m", 3)
		pull("later")
		pull("chat")
		if !has("small", newer) || has("m", unrelated) {
			t.Errorf("the pulled model is updated: %v; a user's model is replaced: %v", has("small", newer), has("m", unrelated))
		}
		for _, change := range [][3]string{
			{"DELETE", "/api/delete", `{"model":"chat:latest"}`},
			{"POST", "/api/create", `{"model":"new","from":"chat"}`},
			{"POST", "/api/copy", `{"source":"chat","destination":"new"}`},
			{"POST", "/api/push", `{"model":"chat"}`},
		} {
			r := a.Ask(change[0], change[1], change[2])
			if r.Status != http.StatusNotFound || !strings.Contains(r.Body, "config unset schedule.aliases.chat`") {
				t.Errorf("%s: %v", change[1], r)
			}
		}
		if !holds("m") || holds("chat") || holds("new") {
			t.Errorf("after the changes, the cluster has %s", listedAt(a, "/v1/models"))
		}
	})
}

func TestAPullOfAnAliasIsAPullOfItsModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		publish := func(seed uint64) string {
			digest, err := enginetest.WriteModel(c.Registry().Dir, "small", 1<<16, seed)
			if err != nil {
				t.Fatal(err)
			}
			return digest
		}
		nodes := c.Start(2, withAliases(map[string][]string{"chat": {"small"}}), func(s *clustertest.Setup) {
			s.Config.Models.Mirror = c.Registry().URL
			s.Engine.Folder = t.TempDir()
		})
		a, b := nodes[0], nodes[1]
		pull := func(through *clustertest.Node, name, digest, want string) {
			t.Helper()
			expect(t, http.StatusOK, through.Ask("POST", "/api/pull", `{"model":"`+name+`","stream":false}`))
			time.Sleep(time.Minute)

			var kinds []string
			for _, r := range through.View().Replicas("small") {
				switch {
				case r.Node.Condition == cluster.Dead:
				case r.Model.Digest != digest:
					t.Errorf("after a pull of %s, %s has %.12s, want %.12s", name, r.Node.Name, r.Model.Digest, digest)
				case !r.Model.Placed:
					kinds = append(kinds, r.Node.Name+": own")
				default:
					kinds = append(kinds, r.Node.Name+": replicated")
				}
			}
			slices.Sort(kinds)
			if got := strings.Join(kinds, ", "); got != want {
				t.Errorf("after a pull of %s, the replicas are %q, want %q", name, got, want)
			}
		}
		digest := publish(1)
		pull(a, "chat", digest, "a: own, b: replicated")
		digest = publish(2)
		pull(a, "chat", digest, "a: own, b: replicated")
		digest = publish(3)
		pull(a, "small", digest, "a: own, b: replicated")
		pull(b, "chat", digest, "a: own, b: own")

		// Without the only voter, a new version still comes to the machine itself.
		a.Kill()
		time.Sleep(time.Minute)
		digest = publish(4)
		pull(b, "chat", digest, "b: own")
		a.Restart()
		time.Sleep(time.Minute)
		pull(a, "small", digest, "a: own, b: own")
	})
}
