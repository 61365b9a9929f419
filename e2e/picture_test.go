package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestScreenshots takes the manual's screenshots with OLLAMAMAX_PICTURES=DIR. The nodes and the web UI are real. The GPUs are simulated,
// and the engines are fakes with the names and sizes of popular models, because the real test models are too small to be seen.
func TestScreenshots(t *testing.T) {
	testenv.Tier(t, "browser")
	dir := os.Getenv("OLLAMAMAX_PICTURES")
	if dir == "" {
		t.Skip("takes five minutes, and only takes screenshots: set OLLAMAMAX_PICTURES=DIR")
	}
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	gigabytes := map[string]int64{"qwen3:14b": 9, "qwen3:8b": 5, "gemma3:4b": 3, "qwen2.5-coder:3b": 2, "llama3.2:3b": 2}
	engines := map[string]*program{}
	machine := func(name string, hardware []string, tokenGap string, models ...string) *member {
		addr, config := freeAddr(t), filepath.Join(t.TempDir(), "config.yaml")
		args := []string{"-listen", addr, "-slots", "3", "-token-gap", tokenGap, "-first-token", "300ms", "-truncates"}
		if name == "studio" {
			args = append(args, "-context", "32768")
		}
		for _, model := range models {
			args = append(args, "-model", fmt.Sprintf("%s,size=%d", model, gigabytes[model]*1e9))
		}
		engines[name] = start(t, nil, fakeBinary, args...)
		policy := strings.Replace(quietModels, "repair_after: 1s", "repair_after: 10m", 1) // the Faults view shows it
		settings := "p2p: {mdns: false}\nmodels: {" + policy + "}\n"
		if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
			t.Fatal(err)
		}
		flags := []string{"--engine-url", "http://" + addr, "--config", config}
		return &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: flags, env: hardware}
	}
	rtx4060 := simulatedGPU{"NVIDIA GeForce RTX 4060 Ti", 16380, 16380}
	rtx3060 := simulatedGPU{"NVIDIA GeForce RTX 3060", 12288, 12288}
	rtx3050 := simulatedGPU{"NVIDIA GeForce RTX 3050", 8192, 8192}
	c := form(t,
		machine("studio", simulatedHardware(t, 32, rtx4060), "25ms", "qwen3:14b", "qwen3:8b", "llama3.2:3b"),
		machine("tower", simulatedHardware(t, 32, rtx3060), "20ms", "qwen3:8b", "gemma3:4b", "qwen2.5-coder:3b"),
		machine("mini", simulatedHardware(t, 16, rtx3050), "40ms", "gemma3:4b", "qwen2.5-coder:3b", "llama3.2:3b"))
	keys := map[string]string{}
	for user, flags := range map[string][]string{
		"alice": {"--role", "administrator"}, "coding-agent": {"--limit", "2M tokens/d"}, "open-webui": {"--limit", "600/m"},
		"paperless": {"--priority", "low"}, "home-assistant": {"--models", "llama*"},
	} {
		keys[user] = c[0].newKeyFor(t, user, flags...)
	}
	earnGains(t, c[1], engines)

	// The link expires soon, so it is made last.
	link, code := run(t, "ui", "--api", c[0].url)
	if code != 0 {
		t.Fatal(link)
	}
	taken := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "node", "picture.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "LINK="+strings.Fields(link)[0], "BROWSER="+chromium, "PICTURES="+taken,
		"KEYS="+asJSON(t, keys), fmt.Sprint("VICTIM=", c[2].Process.Pid))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	files, _ := filepath.Glob(filepath.Join(taken, "*.png")) // the pattern is valid
	for _, file := range files {
		if err := shrinkPNG(file, filepath.Join(dir, filepath.Base(file))); err != nil {
			t.Error(err)
		}
	}
}

// earnGains has the cluster move a long prompt from the small window of entry to a larger one, and resume a response whose engine
// crashes. The Overview counts both.
func earnGains(t *testing.T, entry *member, engines map[string]*program) {
	t.Helper()
	// The prompt goes to entry first, because the model is loaded there, and these words are so short that they seem to fit.
	if code, text := ask(t, "POST", "http://"+engines[entry.name].Args[2]+"/api/generate", `{"model":"qwen3:8b"}`); code != http.StatusOK {
		t.Fatal(code, text)
	}
	eventually(t, "the model is loaded", func() bool { return len(nodeOf(t, entry, entry.name).Loaded) > 0 })
	messages := []map[string]string{{"role": "user", "content": strings.Repeat("a ", 5000)}}
	request := map[string]any{"model": "qwen3:8b", "messages": messages}
	if code, text := ask(t, "POST", entry.url+"/api/chat", asJSON(t, request)); code != http.StatusOK {
		t.Fatal(code, text)
	}

	body := strings.NewReader(`{"model":"gemma3:4b","prompt":"Hello","options":{"num_predict":200}}`)
	response, err := http.Post(entry.url+"/api/generate", "application/json", body)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if _, err := io.CopyN(io.Discard, response.Body, 2000); err != nil {
		t.Fatal(err)
	}

	crashed := engines[response.Header.Get("X-Ollamamax-Node")]
	if err := crashed.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	<-crashed.exited
	if rest, err := io.ReadAll(response.Body); err != nil || !bytes.Contains(rest, []byte(`"done":true`)) {
		t.Fatalf("got %s and the error %v, want the whole response", rest, err)
	}
	start(t, nil, crashed.Path, crashed.Args[1:]...)

	if usage := usageAtATerminal(t, entry); strings.Contains(usage, "from truncation: 0") || strings.Contains(usage, "a failure: 0") {
		t.Fatalf("got %s, want a long prompt and a failover", usage)
	}
}

// shrinkPNG copies a screenshot with only its 256 most common colours, which takes about a third of the bytes.
func shrinkPNG(from, to string) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	picture, err := png.Decode(bytes.NewReader(data))
	if err != nil {
		return err
	}
	bounds, counts := picture.Bounds(), map[color.Color]int{}
	for y := range bounds.Dy() {
		for x := range bounds.Dx() {
			counts[picture.At(x, y)]++
		}
	}
	colours := slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return cmp.Compare(counts[b], counts[a]) })
	small := image.NewPaletted(bounds, colours[:min(len(colours), 256)])
	draw.Draw(small, bounds, picture, image.Point{}, draw.Src)
	var encoded bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&encoded, small); err != nil {
		return err
	}
	return os.WriteFile(to, encoded.Bytes(), 0o644)
}
