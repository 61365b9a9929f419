package e2e

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// savedRuns is the number of runs of each row.
const savedRuns = 3

// savingHome is an entry node and two machines with the trained model, on a network of their own.
type savingHome struct {
	*chaos
	entry, studio, tower *member
	chat                 *longChat
}

func newSavingHome(t *testing.T, settings string) *savingHome {
	h := &savingHome{chaos: &chaos{home: newHome(t, "tower", "studio", "door")}}
	h.studio, h.tower = saver(t, "studio", settings), saver(t, "tower", settings)
	h.entry = &member{name: "door", dataDir: filepath.Join(t.TempDir(), "door"), args: []string{"--engine", "none"}}
	for i, m := range []*member{h.tower, h.studio, h.entry} {
		m.env = []string{"OLLAMA_CONTEXT_LENGTH=8192", "OLLAMA_KEEP_ALIVE=1h"}
		h.settle(m, i+1)
	}
	form(t, h.tower, h.studio).share(t, filepath.Join(trainedDir(t), "chat.gguf"))
	h.entry.start(t, "--join", newToken(t, h.tower))
	h.entry.up(t)
	h.chat = newLongChat(t, 1, 10_000)
	return h
}

// begin has studio answer the next turn, and waits until it is saved. tower has the model loaded, and nothing of the conversation.
func (h *savingHome) begin(standby bool) {
	h.t.Helper()
	h.forget(h.tower)
	r := h.chat.turn(h.entry, "studio")
	if nodeOf(h.t, h.entry, "studio").PromptCache == nil {
		return
	}
	most := r.tokens * 85 / 100 // a short turn is not worth a save
	if awaitSaved(h.t, h.entry, h.studio, most); standby {
		awaitSaved(h.t, h.entry, h.tower, most)
	}
}

// forget starts a machine again without its files, and has it load the model.
func (h *savingHome) forget(m *member) {
	h.t.Helper()
	m.stop(h.t)
	if err := os.RemoveAll(filepath.Join(m.dataDir, "prompts")); err != nil {
		h.t.Fatal(err)
	}
	h.restart(m)
}

func (h *savingHome) restart(m *member) {
	h.t.Helper()
	boot := nodeOf(h.t, h.entry, m.name).Boot
	m.start(h.t)
	eventually(h.t, m.name+" is back", func() bool {
		n := nodeOf(h.t, h.entry, m.name)
		return n.Boot > boot && n.Condition == cluster.Alive && n.Engine.Condition == cluster.EngineReady && n.Serves()
	})
	newLongChat(h.t, 0, 20).ask(h.entry, m.name)
}

// savedRows measure the time to the first token after something has happened. restores says whether the feature should restore then.
var savedRows = []struct {
	name     string
	standby  bool
	restores bool
	gate     float64
	measure  func(h *savingHome) longReply
}{
	{name: "after an unload, without the load", restores: true, gate: 0.2, measure: func(h *savingHome) longReply {
		h.begin(false)
		testCluster{h.studio, h.tower}.unload(h.t)
		if code, text := ask(h.t, "POST", h.entry.url+"/api/generate", `{"model":"m"}`, "X-Require-Label", "is=studio"); code != 200 {
			h.t.Fatal(text)
		}
		return h.chat.turn(h.entry, "studio")
	}},
	{name: "after a drain", restores: true, gate: 0.3, measure: func(h *savingHome) longReply {
		h.begin(false)
		h.entry.command(h.t, "drain studio")
		defer patiently(h.t, "studio gets work again", func() bool { // it may be the leader, and has just been plugged in again
			ask(h.t, "POST", h.entry.url+"/api/v1/nodes/studio/undrain", "")
			n := nodeOf(h.t, h.entry, "studio")
			return n.Condition == cluster.Alive && n.Serves()
		})
		eventually(h.t, "studio is drained", func() bool { return nodeOf(h.t, h.entry, "studio").State == cluster.Drained })
		h.within(h.network, "ip link set studio down") // so tower must have the file
		defer h.within(h.network, "ip link set studio up")
		return h.chat.ask(h.entry, "")
	}},
	{name: "after kill -9, with a standby", standby: true, restores: true, gate: 0.3, measure: func(h *savingHome) longReply {
		h.begin(true)
		h.studio.crash(h.t)
		defer h.restart(h.studio)
		return h.chat.ask(h.entry, "")
	}},
	{name: "on another machine, over 1 GbE", restores: true, gate: 0.3, measure: func(h *savingHome) longReply {
		h.begin(false)
		h.within(h.network, "tc qdisc replace dev tower root tbf rate 1000mbit burst 256k latency 100ms")
		return h.chat.ask(h.entry, "tower")
	}},
	{name: "on another machine, over 5 Mbit/s", gate: 1.03, measure: func(h *savingHome) longReply {
		h.begin(false)
		h.within(h.network, "tc qdisc replace dev tower root tbf rate 5mbit burst 16k latency 1s")
		defer h.within(h.network, "tc qdisc del dev tower root")
		return h.chat.ask(h.entry, "tower")
	}},
}

// TestFieldSavedPromptsBesideReading measures each row with the feature on and off, by turns. Only with
// OLLAMAMAX_FIGURES are the times judged.
func TestFieldSavedPromptsBesideReading(t *testing.T) {
	testenv.Tier(t, "e2e")
	trainedDir(t)
	on, standby := newSavingHome(t, ""), newSavingHome(t, "prompt_cache: {standby: true}\n")
	off := newSavingHome(t, "prompt_cache: {enabled: false}\n")
	compare := func(name string, gate float64, with, without []time.Duration) {
		slices.Sort(with)
		slices.Sort(without)
		a, b := with[len(with)/2], without[len(without)/2]
		ratio := a.Seconds() / b.Seconds()
		if t.Logf("%-36s %8.3f s %8.3f s  %.3f  (medians of %d)", name, a.Seconds(), b.Seconds(), ratio, len(with)); quiet && ratio > gate {
			t.Errorf("%s: %.3f of the time without the feature, and the limit is %v", name, ratio, gate)
		}
	}
	for _, row := range savedRows {
		h := on
		if row.standby {
			h = standby
		}
		var with, without []time.Duration
		for range savedRuns {
			got, read := row.measure(h), row.measure(off)
			with, without = append(with, got.first), append(without, read.first)
			t.Logf("%d of %d tokens cached, %v beside the engine's reading, and %v when off: %s", got.cached, got.tokens,
				(got.first - got.reading).Round(time.Millisecond), (read.first - read.reading).Round(time.Millisecond), got.listed.Why)
			if got.wasRestored() != row.restores || read.cached > read.tokens/10 {
				t.Errorf("%s: %+v, and with the feature off %+v", row.name, got, read)
			}
		}
		compare(row.name, row.gate, with, without)
	}
	var with, without []time.Duration
	for i := range uint64(100) {
		with = append(with, newLongChat(t, 100+i, 40).ask(on.entry, "studio").first)
		without = append(without, newLongChat(t, 100+i, 40).ask(off.entry, "studio").first)
	}
	compare("a short prompt", 1.03, with, without)
}

// TestFieldAHundredBadFilesGiveNoWrongText uses the model noise, whose response depends on each byte of its cache.
func TestFieldAHundredBadFilesGiveNoWrongText(t *testing.T) {
	testenv.Tier(t, "e2e")
	trainedDir(t) // it is too slow for `make test-all`
	a, b := saver(t, "a", ""), saver(t, "b", "")
	c := form(t, a, b)
	c.share(t, filepath.Join(engineDir(t), "noise.gguf"))
	const size = 2400
	other := newLongChat(t, 2, size)
	file := awaitSaved(t, a, a, other.ask(a, "a").tokens)
	another, err := os.ReadFile(file)
	if err == nil {
		err = os.Remove(file)
	}
	if err != nil {
		t.Fatal(err)
	}
	chat, random := newLongChat(t, 1, size), rand.New(rand.NewPCG(1, 1))
	want := chat.ask(a, "a")
	ways := []struct {
		name   string
		change func([]byte) []byte
	}{
		{"with a hole", withHole},
		{"with a wrong byte", func(data []byte) []byte { data[random.IntN(len(data))] ^= 0x40; return data }},
		{"cut", func(data []byte) []byte { return data[:random.IntN(len(data))] }},
		{"swapped", func([]byte) []byte { return another }},
		{"with the right tokens and foreign numbers", func(data []byte) []byte {
			copy(data[len(data)/8:], another[len(data)/8:])
			return data
		}},
	}
	for i := range 100 {
		file := awaitSaved(t, a, a, want.tokens)
		c.unload(t)
		if i%10 == 0 { // the control: a good file is used
			if got := chat.ask(a, "a"); !got.wasRestored() || got.text != want.text {
				t.Fatalf("run %d with a good file: %+v, want %q", i, got, want.text)
			}
			c.unload(t)
		}
		way := ways[i%len(ways)]
		spoil(t, file, way.change)
		if got := chat.ask(a, "a"); got.listed.Restored != nil || got.text != want.text {
			t.Errorf("run %d, a file %s: %+v, want %q", i, way.name, got, want.text)
		}
	}
}

// TestFieldALlamaServerRestores restarts a llama-server with one model, and one with several.
func TestFieldALlamaServerRestores(t *testing.T) {
	testenv.Tier(t, "e2e")
	for name, models := range map[string][]string{"alone": {"m"}, "router": {"m", "other"}} {
		t.Run(name, func(t *testing.T) {
			m := &member{name: "a", dataDir: filepath.Join(t.TempDir(), "a"), args: []string{"--engine", "llama-server", "--engine-command", router(t)}}
			for _, model := range models {
				file := filepath.Join(m.dataDir, "models", model+".gguf")
				if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.Symlink(filepath.Join(trainedDir(t), "chat.gguf"), file); err != nil {
					t.Fatal(err)
				}
			}
			c, chat := form(t, m), newLongChat(t, 1, 4000)
			awaitSaved(t, m, m, chat.turn(m, "").tokens)
			want := chat.ask(m, "")
			m.stop(t)
			back(t, c, m)
			got := chat.ask(m, "")
			if t.Log(got.first, got.listed.Why); got.listed.Restored == nil || got.text != want.text {
				t.Errorf("%+v, want %q", got, want.text)
			}
		})
	}
}
