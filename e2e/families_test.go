package e2e

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

var modelFamilies = []tinymodel.Family{tinymodel.Dense, tinymodel.Sliding, tinymodel.Hybrid}

func familyName(f tinymodel.Family) string { return cmp.Or(string(f), "dense") }

// toyOf writes a model of a family that needs more than a second for 3,000 tokens, so that its KV cache is worth a save.
func toyOf(t *testing.T, family tinymodel.Family, layers int) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "toy.gguf")
	if err := tinymodel.Write(file, tinymodel.Spec{Name: "noise", Family: family, Layers: layers, Width: 384, Context: 16384}); err != nil {
		t.Fatal(err)
	}
	return file
}

// newSession returns a chat with the system prompt that all sessions share, and a first message of more than a batch.
func newSession(t *testing.T, seed uint64) *longChat {
	chat, system := newLongChat(t, seed, 1200), newLongChat(t, 0, 2600).messages[0]["content"]
	chat.messages = slices.Insert(chat.messages, 0, map[string]string{"role": "system", "content": system})
	return chat
}

func hasSharedFile(t *testing.T, m *member) bool {
	return slices.ContainsFunc(savedFiles(t, m), func(file string) bool {
		note, _ := os.ReadFile(strings.TrimSuffix(file, ".cache") + ".json")
		return gjson.GetBytes(note, "shared").Bool()
	})
}

func TestEachFamilyIsRestoredAndStartsWarm(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	for _, family := range modelFamilies[1:] { // TestALongConversationIsNotReadTwice has a dense model
		t.Run(familyName(family), func(t *testing.T) {
			t.Parallel()
			a := saver(t, "a", "")
			c := form(t, a)
			c.share(t, toyOf(t, family, 4))
			first := newSession(t, 1)
			awaitSaved(t, a, a, first.turn(a, "").tokens)
			want := first.ask(a, "")
			c.unload(t)
			if got := first.ask(a, ""); !got.wasRestored() || got.text != want.text {
				t.Errorf("after an unload: %+v, want %q", got, want.text)
			}

			second := newSession(t, 2)
			want = second.ask(a, "")
			eventually(t, "the system prompt is saved", func() bool { return hasSharedFile(t, a) })
			c.unload(t)
			if got := newSession(t, 3).ask(a, ""); got.listed.Restored == nil || got.cached < 2600 {
				t.Errorf("a new session does not start warm: %+v", got)
			}
			if got := second.ask(a, ""); got.text != want.text {
				t.Errorf("the second session: %+v, want %q", got, want.text)
			}
		})
	}
}

// Gemma 4's draft model reads the model's own KV cache, so a restored cache must be enough for both.
func TestGemma4WithItsDraftGeneratesTheSameTextAfterARestore(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a := saver(t, "a", "")
	c := form(t, a)
	draft := uploadBlob(t, a.url, toyOf(t, tinymodel.Gemma4Draft, 2))
	postCreate(t, a.url, map[string]any{
		"model":       "m",
		"files":       map[string]string{"model.gguf": uploadBlob(t, a.url, toyOf(t, tinymodel.Gemma4, 4))},
		"draft_files": map[string]string{"draft.gguf": draft},
	})

	chat := newLongChat(t, 1, 3800)
	first := chat.turn(a, "")
	usesDraft := func(args []string) bool {
		return slices.Contains(args, "draft-mtp") && strings.Contains(strings.Join(args, " "), strings.TrimPrefix(draft, "sha256:"))
	}
	if runners := runner.Scan(t.Context(), 0); !slices.ContainsFunc(runners, usesDraft) {
		t.Fatalf("got the runners %q, want one that uses the draft model", runners)
	}

	awaitSaved(t, a, a, first.tokens)
	want := chat.ask(a, "")
	c.unload(t)
	if got := chat.ask(a, ""); !got.wasRestored() || got.text != want.text {
		t.Errorf("after an unload: got %+v, want a restore and %q", got, want.text)
	}

	// This prompt ends like the first one, and differs only in the part that was restored and lies outside the sliding window.
	other := newLongChat(t, 2, 3800)
	other.messages[0]["content"] = other.messages[0]["content"][:3000] + chat.messages[0]["content"][3000:]
	other.messages = append(other.messages, chat.messages[1:]...)
	if got := other.ask(a, ""); got.text == want.text {
		t.Errorf("another prompt got %q too, want a text that depends on the KV cache", got.text)
	}
}
