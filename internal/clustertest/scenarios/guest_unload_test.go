package scenarios

import (
	"fmt"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// withKey returns the door of a new user at a node.
func withKey(t *testing.T, n *clustertest.Node, user, role string) door {
	created := expect(t, 201, n.Ask("POST", "/api/v1/keys", fmt.Sprintf(`{"user":%q,"role":%q}`, user, role)))
	return door{t, n, n.URL() + "/key/" + gjson.Get(created.Body, "key").Str}
}

// atEachEntry runs a test for guests who enter at the node with the model, and for guests who enter at another one.
func atEachEntry(t *testing.T, test func(t *testing.T, h takenPorts, entry *clustertest.Node)) {
	for _, entry := range []string{"a", "b"} {
		t.Run("entry node "+entry, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) { test(t, startTakenPorts(t, c, "other"), c.Node(entry)) })
		})
	}
}

func TestAGuestShortensNobodyElsesKeepAlive(t *testing.T) {
	const messages = `"messages":[{"role":"user","content":"Hi"}]`
	requests := [][2]string{
		{"/api/generate", `"keep_alive":0`},
		{"/api/chat", `"keep_alive":"0s","unknown":1`},
		{"/api/generate", `"keep_alive":"1m"`},
		{"/api/generate", `"prompt":"Hi","keep_alive":0`},
		{"/v1/chat/completions", messages + `,"keep_alive":0`},
		{"/api/embed", `"keep_alive":0`},
		{"/api/embed", `"input":["Hi","Ho"],"keep_alive":0`},
		{"/api/generate", `"prompt":"Hi","options":{"num_ctx":9000},"keep_alive":0`},
	}
	atEachEntry(t, func(t *testing.T, h takenPorts, entry *clustertest.Node) {
		guest := withKey(t, entry, "ann", "user")
		others := map[string]door{
			"the owner": h.server, "a direct client": h.serverOllama, "the PC's port": h.pc, "another guest": withKey(t, entry, "bob", "user"),
		}
		for who, other := range others {
			for _, r := range requests {
				// The model is the guest's until a moment before the request.
				h.server.generate(`"keep_alive":0`)
				guest.generate(`"prompt":"Hi","keep_alive":"5m"`)
				other.generate(`"keep_alive":"2h"`)
				guest.post(r[0], r[1])
				h.serverOllama.wantPS(fmt.Sprint("after a keep_alive of ", who, " and ", r), "120m")
			}
		}

		got := guest.generate(`"keep_alive":0`)
		if gjson.Get(got, "still_loaded").Raw != `["a"]` || !gjson.Get(got, "used_by_others").Bool() {
			t.Errorf("stop of a shared model: got %s, want to learn that it stays on node a for others", got)
		}
		guest.wantPS("after a stop of a shared model", "120m")

		withKey(t, entry, "eve", "operator").generate(`"keep_alive":0`)
		h.serverOllama.wantPS("after an operator's stop", "nothing")
	})
}

func TestAGuestControlsAModelThatNobodyElseHasUsed(t *testing.T) {
	atEachEntry(t, func(t *testing.T, h takenPorts, entry *clustertest.Node) {
		guest := withKey(t, entry, "ann", "user")
		guest.generate(`"keep_alive":0`)
		h.serverOllama.wantPS("after a stop of a model that is not loaded", "nothing")

		for fields, want := range map[string]string{
			`"keep_alive":0`:                  "nothing",
			`"prompt":"Hi","keep_alive":0`:    "nothing",
			`"prompt":"Hi","keep_alive":"2m"`: "2m",
		} {
			guest.generate(`"prompt":"Hi","keep_alive":-1`)
			guest.wantPS("after the guest's pin", "pinned")
			if got := guest.generate(fields); gjson.Get(got, "still_loaded").Exists() {
				t.Errorf("%s: got %s, want no still_loaded", fields, got)
			}
			h.serverOllama.wantPS("after "+fields, want)
		}

		// The stop arrives before the entry node has heard of the load.
		h.server.generate(`"keep_alive":0`)
		h.serverOllama.wantPS("after the owner's stop", "nothing")
		guest.generate(`"prompt":"Hi"`)
		guest.generate(`"keep_alive":0`)
		h.serverOllama.wantPS("after a stop right after the prompt", "nothing")

		if got, _ := guest.call("POST", "/api/generate", `{"model":"unknown","keep_alive":0}`); got != 404 {
			t.Errorf("stop of an unknown model: got status %d, want 404", got)
		}
	})
}
