package e2e

import (
	"encoding/json"
	"errors"
	"image"
	"image/color"
	"image/draw"
	"image/gif"
	"image/png"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// browser returns the Chromium of `make chromium`, or skips the test.
func browser(t *testing.T) string {
	t.Helper()
	path := os.Getenv("OLLAMAMAX_BROWSER")
	if _, err := os.Stat(path); err != nil {
		testenv.Missing(t, "a browser", "install Chromium or Chrome, and run `make test-all`")
	}
	return path
}

// readableStory returns a GGUF file with a slow model whose text is human-readable.
func readableStory(t *testing.T) string {
	t.Helper()
	return testModel(t, "-model", "sentence", "-layers", "60")
}

// TestThePage uses the web UI of three real nodes in a real browser.
func TestThePage(t *testing.T) {
	testenv.Tier(t, "browser", "figures")
	besideOthers(t)
	chromium, npm := browser(t), newNPMClients(t)
	_, mirror, _ := upstreamOf(t, "deep", "sentence.gguf")

	members := []*member{realMember(t, "studio"), realMember(t, "closet"), realMember(t, "desk")}
	for _, m := range members {
		m.models = `replicas: 2, mirror: "` + mirror + `"`
	}
	form(t, members...)
	story := readableStory(t)
	pids := map[string]int{}
	for _, m := range members {
		createWith(t, m.url, "story", story, map[string]any{"num_predict": 150, "temperature": 0})
		pids[m.name] = m.Process.Pid
	}
	if text, code := run(t, "network", "--measure", "--api", members[0].url); code != 0 || strings.Count(text, "B/s") != 4 {
		t.Fatalf("want the bandwidths from and to one machine:\n%s", text)
	}
	if text, _ := run(t, "network", "--json", "--api", members[0].url); !strings.Contains(text, `"address":`) {
		t.Errorf("no link has an address:\n%s", text)
	}
	link, code := run(t, "ui", "--api", members[0].url)
	if code != 0 {
		t.Fatal(link)
	}
	fourth := []string{
		binary, "serve", "--config", quietConfig(t), "--name", "attic", "--data-dir", filepath.Join(t.TempDir(), "attic"), "--listen", freeAddr(t), "--engine", "none",
		"--p2p-listen", anyTCP, "--p2p-listen", anyQUIC,
	}
	cmd := exec.CommandContext(t.Context(), "node", "page.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "LINK="+strings.Fields(link)[0], "BROWSER="+chromium, "NODES="+asJSON(t, pids), "FOURTH="+asJSON(t, fourth), "QUIET="+os.Getenv("OLLAMAMAX_FIGURES"), "HOME="+homeDir(t))
	began := time.Now()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s(%.0f s)", out, time.Since(began).Seconds())
}

func asJSON(t *testing.T, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// homeWithPhone starts three exposed nodes, and gives a phone a browser and an invitation to mini. Their engines must have the model "story".
func homeWithPhone(t *testing.T, chromium string, startEngine func(*home, *machine)) (*home, *machine) {
	t.Helper()
	h := newHome(t, "mini", "studio", "tower", "phone")
	token := ""
	for _, name := range []string{"mini", "studio", "tower"} {
		m := h.machines[name]
		startEngine(h, m)
		if text, err := h.types(m, "ollamamax serve --listen :11435"+token); err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		text, err := h.types(h.machines["mini"], "ollamamax token create")
		if err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		token = " --join " + strings.TrimSpace(text)
	}
	link, err := h.types(h.machines["mini"], "ollamamax invite phone --role user --models story") // the fewest rights that can chat
	if err != nil {
		t.Fatalf("%v\n%s", err, link)
	}
	phone := h.machines["phone"]
	phone.env = append(phone.env, "LINK="+strings.TrimSpace(link), "BROWSER="+chromium)
	return h, phone
}

// TestAResponseIsResumedWhenTheNodeThatServesThePageLosesPower uses the web UI on a phone, which has a network namespace of its own and
// a user's API key. First mini, which serves the page, is unplugged during a response, and then the phone is offline during another one.
func TestAResponseIsResumedWhenTheNodeThatServesThePageLosesPower(t *testing.T) {
	testenv.Tier(t, "browser", "ci", "figures")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	h, phone := homeWithPhone(t, chromium, func(h *home, m *machine) {
		h.background(m, fakeBinary+" -listen 127.0.0.1:11434 -model story -token-gap 60ms -length 180")
	})
	delayTokens := func(delay string) {
		for _, name := range []string{"mini", "studio", "tower"} {
			h.within(h.machines[name].pid, `curl -sf 127.0.0.1:11434/_fault -d '{"kind": "slow", "delay": "`+delay+`"}'`)
		}
	}

	// At this speed the response takes 100 s, so it cannot end before the plug is pulled, even on a busy machine.
	delayTokens("500ms")
	page := h.background(phone, "sh -c 'cd "+npm.dir+" && exec node goeson.mjs'")
	page.needs(t, 0)
	h.within(h.network, "ip link set mini down")
	delayTokens("0s")

	page.needs(t, 1)
	h.within(h.network, "ip link set phone down")
	time.Sleep(6 * time.Second) // longer than the web UI waits for news
	h.within(h.network, "ip link set phone up")
	if <-page.exited; page.err != nil {
		t.Fatalf("%v\n%s", page.err, page.output)
	}
	t.Log(page.output)
}

// TestRecordAFailover records failover.gif with OLLAMAMAX_PICTURES=DIR. The Ollamas are real, and their test model always tells one story.
func TestRecordAFailover(t *testing.T) {
	testenv.Tier(t, "browser")
	dir := os.Getenv("OLLAMAMAX_PICTURES")
	if dir == "" {
		t.Skip("only records a picture: set OLLAMAMAX_PICTURES=DIR")
	}
	chromium, npm := browser(t), newNPMClients(t)
	story := testModel(t, "-model", "sentence", "-layers", "150") // slow enough to pull a plug meanwhile
	h, phone := homeWithPhone(t, chromium, func(h *home, m *machine) {
		h.ownOllama(m, "story", "FROM "+story+"\nPARAMETER temperature 0\nPARAMETER stop Perhaps\n") // so that the story fits on the screen
	})

	// All nodes have the model loaded, so mini, the entry node, begins the response.
	for _, name := range []string{"mini", "studio", "tower"} {
		h.within(h.machines[name].pid, `curl -sf 127.0.0.1:11434/api/generate -d '{"model": "story"}'`)
	}

	frames := t.TempDir()
	phone.env = append(phone.env, "FRAMES="+frames)
	page := h.background(phone, "sh -c 'cd "+npm.dir+" && exec node recording.mjs'")
	page.needs(t, 0)
	h.within(h.network, "ip link set mini down")
	if <-page.exited; page.err != nil {
		t.Fatalf("%v\n%s", page.err, page.output)
	}
	t.Log(page.output)
	record(t, frames, filepath.Join(dir, "failover.gif"))
}

// record makes an animated GIF of the pictures in a folder.
func record(t *testing.T, frames, file string) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(frames, "*.png"))
	if err != nil || len(names) == 0 {
		t.Fatal("no pictures", err)
	}
	grey := make(color.Palette, 0, 64) // of the web UI's background, its text, and its one colour
	for i := range 40 {
		grey = append(grey, color.RGBA{uint8(20 + i*6), uint8(32 + i*57/10), uint8(36 + i*56/10), 255})
	}
	for i := range 16 {
		grey = append(grey, color.RGBA{uint8(10 + i*15), uint8(106 + i*9), uint8(131 + i*7), 255})
	}
	var moving gif.GIF
	var before *image.Paletted
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		picture, err := png.Decode(f)
		f.Close()
		if err != nil {
			t.Fatal(err)
		}
		frame := image.NewPaletted(picture.Bounds(), grey)
		draw.Draw(frame, frame.Rect, picture, image.Point{}, draw.Src)
		changed := frame.Rect
		if before != nil {
			changed = difference(before, frame)
		}
		before = frame
		if changed.Empty() {
			moving.Delay[len(moving.Delay)-1] += 35
			continue
		}
		moving.Image, moving.Delay = append(moving.Image, frame.SubImage(changed).(*image.Paletted)), append(moving.Delay, 35)
	}
	moving.Delay[len(moving.Delay)-1] = 300
	out, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(gif.EncodeAll(out, &moving), out.Close()); err != nil {
		t.Fatal(err)
	}
}

// difference returns the smallest rectangle outside which two pictures are equal.
func difference(a, b *image.Paletted) (r image.Rectangle) {
	for y := b.Rect.Min.Y; y < b.Rect.Max.Y; y++ {
		for x := b.Rect.Min.X; x < b.Rect.Max.X; x++ {
			if a.ColorIndexAt(x, y) != b.ColorIndexAt(x, y) {
				r = r.Union(image.Rect(x, y, x+1, y+1))
			}
		}
	}
	return r
}

// TestThePageHandlesAHundredNodesAndHostileNames sends the web UI the data of an invented cluster.
func TestThePageHandlesAHundredNodesAndHostileNames(t *testing.T) {
	testenv.Tier(t, "browser", "figures")
	besideOthers(t)
	chromium, npm := browser(t), newNPMClients(t)
	m := fakeMember(t, "a", "m")
	form(t, m)
	link, code := run(t, "ui", "--api", m.url)
	if code != 0 {
		t.Fatal(link)
	}
	cmd := exec.CommandContext(t.Context(), "node", "crowd.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "LINK="+strings.Fields(link)[0], "BROWSER="+chromium, "QUIET="+os.Getenv("OLLAMAMAX_FIGURES"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}
