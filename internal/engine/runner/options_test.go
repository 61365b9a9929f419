package runner

import (
	"strings"
	"testing"
)

func TestTheCommandLineTellsAModelsSlots(t *testing.T) {
	const ours = "llama-server --model /a/m --port 1 "
	for name, tc := range map[string]struct {
		path, lines string
		want        int
		wantFound   bool
	}{
		"beside a model with one slot": {"/a/m", ours + "-np 4\nllama-server --model /a/m2 --port 2 -np 1", 4, true},
		"an Ollama with other files":   {"/a/m", ours + "-np 4\nllama-server --model /b/a/m --port 2 -np 1", 4, true},
		"two Ollamas agree":            {"/a/m", ours + "-np 4\n" + ours + "-np 4", 4, true},
		"two Ollamas differ":           {"/a/m", ours + "-np 4\n" + ours + "-np 1", 0, true},
		"a shared KV cache":            {"/a/m", ours + "-np 4 --kv-unified", 4, true},
		"no number":                    {"/a/m", ours + "-np", 0, true},
		"only a draft model":           {"/a/d", ours + "-np 4 --spec-draft-model /a/d --offline", 0, false},
		"Windows":                      {`C:\A B\m`, `"C:\A B\llama-server.exe" --model "C:\A B\m" --port 1 -np 2`, 2, true},
	} {
		var commands Commands
		for line := range strings.Lines(tc.lines) {
			if args := strings.Fields(line); (Query{}).matches(args) {
				commands = append(commands, args)
			}
		}
		if got, found := commands.Options(tc.path, ""); got.Slots != tc.want || found != tc.wantFound {
			t.Errorf("%s: got %d slots and found %t, want %d and %t", name, got.Slots, found, tc.want, tc.wantFound)
		}
	}
}

func TestTheCommandLineTellsWhatDeterminesTheMemory(t *testing.T) {
	commands := Commands{strings.Fields("llama-server --model /a/m --fit-ctx 4096 -np 4 --kv-unified --cache-type-k q8_0 --cache-type-v q8_0 -ub 1024")}
	want := Options{Slots: 4, SharedCache: true, Batch: 1024, KVCacheType: "q8_0"}
	if got, _ := commands.Options("/a/m", ""); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
