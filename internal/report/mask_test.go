package report

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestMaskingHidesNamesAndKeepsTheRest(t *testing.T) {
	for text, want := range map[string]string{
		"Tower and tower-two, but not towers":                "node-1 and node-2, but not towers",
		"Jürgen Groß at 192.168.1.5":                         "user-1 at private-ip-1",
		"/ip4/203.0.113.7/tcp/1/p2p/12D3KooWabc":             "/ip4/public-ip-1/tcp/1/p2p/id-1",
		"[2001:db8::ed]:80, fd00:1::/64, 100.70.0.1":         "[public-ipv6-1]:80, private-ipv6-1/64, cgnat-ip-1",
		"wake aa:bb:cc:ed:11:22":                             "wake mac-1",
		`Post "https://me:pw@chat/hook/T0?k=v": lookup chat`: `Post "https://host-1/[removed]": lookup host-1`,
		"/dns4/gpu.example.de/tcp/1 box.tail1.ts.net":        "/dns4/host-1/tcp/1 host-2",
		`C:\Users\Jo Doe\x and /home/jo/x`:                   `C:\Users\USER/x and /home/USER/x`,
		"omx_abcdefghijklmnopq omx1-abcdefghijklmnopq":       "[removed] [removed]",
		"cannot run the model: out of memory in my diary":    "cannot run the model: [text removed]; out of memory",
		"http://127.0.0.1:11434/api/tags [::1]:1 0.40.4":     "http://127.0.0.1:11434/api/tags [::1]:1 0.40.4",
		"2026-01-02T10:20:30Z qwen3:8b access.mode":          "2026-01-02T10:20:30Z qwen3:8b access.mode",
	} {
		r := New()
		r.MaskNamesIn(map[string]any{"node": []string{"tower", "tower-two"}, "user": []string{"Jürgen Groß", "ed"}, "err": text})
		if got := r.mask.maskText(text); got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
	}
}

func TestANodesCertificateFingerprintIsRemoved(t *testing.T) {
	var n cluster.Node
	n.APIFingerprint = strings.Repeat("5a", 32)
	r := New()
	r.Add("status.json", &n)
	if got := string(r.files["status.json"]()); !strings.Contains(got, `"api_fingerprint": "[removed]"`) {
		t.Error(got)
	}
}

func TestALoadErrorStaysUnlessAnotherErrorQuotesIt(t *testing.T) {
	const (
		symptom = "cannot run the model: "
		load    = "llama-server process has terminated: exit status 1: missing tensor 'blk.0.ffn_up.weight'"
	)
	for _, c := range []struct{ text, want string }{
		{load, load},
		{"unable to load model: /home/jo/m.gguf", "unable to load model: /home/USER/m.gguf"},
		{load + "; " + symptom + "my diary", load + "; " + symptom + "[text removed]"},
		{"my diary: " + load, "[text removed]; llama-server process has terminated; status 1"},
		{"my diary " + symptom + load, "[text removed]; llama-server process has terminated; status 1"},
		{"llama-server process no longer running: my diary", "[text removed]; process no longer running"},
		{"mlx runner exited unexpectedly: exit status 1", "mlx runner exited unexpectedly: exit status 1"},
		{"mlx runner failed: my diary (exit: 1)", "[text removed]; mlx runner failed"},
	} {
		if got := newMasker().maskText(symptom + c.text); got != symptom+c.want {
			t.Errorf("%s\n got %s\nwant %s", c.text, got, symptom+c.want)
		}
	}
}
