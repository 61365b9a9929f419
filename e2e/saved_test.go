package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestALongConversationIsNotReadTwice follows one conversation through an unload, a death and a damaged file, until its user is removed.
func TestALongConversationIsNotReadTwice(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a, b := saver(t, "a", "prompt_cache: {standby: true}\n"), saver(t, "b", "")
	c := form(t, b, a) // b is the leader, so a may die
	c.share(t, filepath.Join(engineDir(t), "noise.gguf"))
	key, code := run(t, "key", "create", "--name", "ann", "--api", b.url)
	if code != 0 {
		t.Fatal(key)
	}
	chat := newLongChat(t, 1, 2800)
	chat.header = []string{"Authorization", "Bearer " + printedKey.FindString(key)}
	first := chat.turn(b, "a")
	file := awaitSaved(t, b, a, first.tokens)
	for name, mode := range map[string]os.FileMode{file: 0o600, filepath.Dir(file): 0o700} {
		if info, err := os.Stat(name); err != nil || info.Mode().Perm() != mode {
			t.Errorf("%s is open to others: %v %v", name, info.Mode(), err)
		}
	}
	awaitSaved(t, b, b, first.tokens)
	want := chat.ask(b, "a")
	if want.listed.Restored != nil || want.cached < first.tokens {
		t.Errorf("the engine has the prompt, and needs no file: %+v", want)
	}

	c.unload(t)
	if got := chat.ask(b, "a"); !got.wasRestored() || got.text != want.text {
		t.Errorf("after an unload: %+v, want %q", got, want.text)
	}
	a.crash(t)
	if got := chat.ask(b, ""); !got.wasRestored() || got.text != want.text || got.listed.Restored.From != "b" {
		t.Errorf("after a death: %+v, want %q", got, want.text)
	}
	for _, command := range [][]string{{"requests", "--recent"}, {"cache"}} {
		if text, _ := run(t, append(command, "--api", b.url)...); !strings.Contains(text, "restored 2") && !strings.Contains(text, " MB") {
			t.Errorf("%s shows no file:\n%s", command[0], text)
		}
	}

	c[:1].unload(t)
	eventually(t, "no file is being written", func() bool {
		begun, _ := filepath.Glob(filepath.Join(b.dataDir, "prompts", "omx-*.cache"))
		return len(begun) == len(savedFiles(t, b))
	})
	for _, file := range savedFiles(t, b) {
		spoil(t, file, withHole)
	}
	if got := chat.ask(b, ""); got.listed.Restored != nil || got.text != want.text {
		t.Errorf("with a damaged file: %+v, want %q", got, want.text)
	}

	awaitSaved(t, b, b, want.tokens)
	if text, code := run(t, "user", "remove", "ann", "--api", b.url); code != 0 {
		t.Fatal(text)
	}
	eventually(t, "the files of a removed person are gone", func() bool { return len(savedFiles(t, b)) == 0 })
}
