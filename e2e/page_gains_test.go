package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The node studio has a real Ollama, narrow has one with a smaller context window, and closet lacks their model.
// With OLLAMAMAX_SHOTS=DIR the test saves what the browser shows.
func TestEachGainOnTheOverviewLeadsToItsRequests(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	studio := newWindowNode(t, "studio", wideWindow).member
	studio.start(t)
	studio.up(t)
	if got := usageAtATerminal(t, studio); !strings.Contains(got, "from truncation: 0") || strings.Contains(got, "another node") {
		t.Errorf("got %s, want only the gain that a single node can have", got)
	}

	narrow, closet := newWindowNode(t, "narrow", narrowWindow).member, fakeMember(t, "closet", "small")
	closet.args = append(closet.args, "--config", configured(t, preferNarrow))
	for _, m := range []*member{narrow, closet} {
		m.start(t, "--join", newToken(t, studio))
	}
	testCluster{studio, narrow, closet}.settled(t)
	for _, entry := range []*member{studio, closet} {
		eventually(t, entry.name+" knows both replicas", func() bool { return len(heldBy(t, entry, "m")) == 2 })
	}

	for _, entry := range []*member{studio, closet} {
		for _, route := range promptRoutes[:3] {
			route.expectWhole(t, entry.url, "m", longPrompt)
		}
	}
	expectIn(t, usageAtATerminal(t, studio), "from truncation: 6", "survived a failure: 0", "another node served: 3")

	keys := map[string]string{
		"admin": studio.newKeyFor(t, "ada", "--role", "administrator"),
		"guest": studio.newKeyFor(t, "gus", "--role", "user"),
	}
	cmd := exec.CommandContext(t.Context(), "node", "gains.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "KEYS="+asJSON(t, keys), "STUDIO="+studio.url)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// usageAtATerminal returns what `usage` shows at a terminal, where it adds the gains.
func usageAtATerminal(t *testing.T, m *member) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", terminal(binary+" usage --api "+m.url))
	cmd.Env = []string{"HOME=" + homeDir(t), "PATH=" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("usage: %v\n%s", err, out)
	}
	return string(out)
}
