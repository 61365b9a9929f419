package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/tidwall/gjson"
)

// TestAccessAndSettingsOnThePage manages users, keys, engines and backups in a real browser, and then looks with each lesser role.
// With OLLAMAMAX_SHOTS=DIR it saves a picture of everything that it checks.
func TestAccessAndSettingsOnThePage(t *testing.T) {
	testenv.Tier(t, "browser", "figures")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	const hostile = "<img/src=x/onerror=alert(1)>"
	const secrets = "fault: {webhook: 'http://127.0.0.1:1/hunter2'}\nengine: {api_key: hunter2}\n"
	studio := tuned(t, "studio", "", "-model", "story", "-model", hostile)
	desk := tuned(t, "desk", secrets+"node: {labels: {place: '"+hostile+"'}}\nmodels: {replicas: 3}\n", "-model", "story")
	form(t, studio, desk)
	usedEarlier(t, desk, 9, 1200)
	usedEarlier(t, desk, 3, 300)
	fresh := fakeMember(t, "fresh", "story")
	form(t, fresh)
	target, err := url.Parse(studio.url)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httptest.NewServer(http.StripPrefix("/ai", readFirst(httputil.NewSingleHostReverseProxy(target))))
	defer proxy.Close()
	admin, code := run(t, "key", "create", "--api", studio.url, "--name", "maya", "--role", "administrator")
	if code != 0 {
		t.Fatal(admin)
	}
	cmd := exec.CommandContext(t.Context(), "node", "access.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "GIVEN="+asJSON(t, map[string]string{
		"node": studio.url, "proxy": proxy.URL, "admin": strings.TrimSpace(admin), "hostile": hostile,
		"engine": startFake(t, "-model", hostile+"2"), "reserve": startFake(t, "-model", "far"),
		"deskFile": desk.args[len(desk.args)-1], "deskProcess": strconv.Itoa(desk.Process.Pid),
		"fresh": fresh.url, "program": binary, "home": homeDir(t),
	}))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// usedEarlier writes the usage of a past day into a member's data directory.
func usedEarlier(t *testing.T, m *member, daysAgo int, tokens int64) {
	t.Helper()
	day := time.Now().UTC().AddDate(0, 0, -daysAgo).Format(time.DateOnly)
	text := asJSON(t, []api.Usage{{Day: day, User: "maya", Model: "story", Requests: 2, OutputTokens: tokens}})
	if err := os.WriteFile(filepath.Join(m.dataDir, datadir.Ledger, "usage-"+day+".json"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestChangedRightsApplyOnAnotherNode sees each change at another node than the one that made it.
func TestChangedRightsApplyOnAnotherNode(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a, b := tuned(t, "a", "", "-model", "m"), tuned(t, "b", "", "-model", "m")
	form(t, a, b)
	types := func(wantCode int, want string, args ...string) string {
		t.Helper()
		text, code := run(t, append(args, "--api", a.url)...)
		if code != wantCode || !strings.Contains(text, want) {
			t.Fatalf("%q: status %d, want %d and %q:\n%s", args, code, wantCode, want, text)
		}
		return strings.TrimSpace(text)
	}
	ann := types(0, "omx_", "key", "create", "--name", "ann", "--role", "administrator")
	bob := types(0, "omx_", "key", "create", "--name", "bob", "--limit", "1/d")
	atB := func(want int, key, method, path, body string) string {
		t.Helper()
		status, text := ask(t, method, b.url+path, body, "Authorization", "Bearer "+key)
		if status != want {
			t.Fatalf("%s %s: %d, want %d: %s", method, path, status, want, text)
		}
		return text
	}
	const prompt = `{"model":"m","prompt":"Hello","stream":false}`
	bobsKey := func() string {
		return gjson.Get(atB(200, ann, "GET", "/api/v1/keys", ""), `keys.#(user=="bob")`).Raw
	}
	atB(200, bob, "POST", "/api/generate", prompt)
	before := bobsKey()
	atB(429, bob, "POST", "/api/generate", prompt)
	atB(403, bob, "GET", "/api/v1/audit", "")
	if status, text := ask(t, "PATCH", a.url+"/api/v1/users/ann", `{"role":"user"}`, "Authorization", "Bearer "+ann); status != 403 {
		t.Fatalf("the last administrator gives up her role: %d %s", status, text)
	}
	types(0, "administrator", "user", "change", "Bob", "--role", "administrator", "--no-limits")
	atB(200, bob, "POST", "/api/generate", prompt)
	atB(200, bob, "GET", "/api/v1/audit", "")
	types(0, "1/d", "key", "change", bob, "--role", "user", "--limit", "1/d")
	if after := bobsKey(); after != before {
		t.Errorf("changed and changed back:\n%s\n%s", before, after)
	}
	types(0, "low priority", "user", "change", "bob", "--priority", "low")
	types(0, "change bob: role administrator, no limits", "audit")
	types(1, "there is no user named eve", "user", "change", "eve", "--role", "user")
	types(1, "use viewer, user", "user", "change", "bob", "--role", "king")
	types(2, "nothing to change", "user", "change", "bob")
	types(2, "either", "user", "change", "bob", "--limit", "1/d", "--no-limits")
}
