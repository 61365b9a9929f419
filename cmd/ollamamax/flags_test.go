package main

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/ollamamax/ollamamax/internal/config"
)

// sentBy runs a command, and returns the key and the body of the request that changes something.
func sentBy(t *testing.T, args ...string) (string, error) {
	t.Helper()
	sent := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Method != http.MethodGet {
			sent <- r.Header.Get("Authorization") + " " + string(body)
		}
		_, _ = io.WriteString(w, "{}")
	}))
	defer server.Close()
	cmd := root()
	cmd.SetArgs(append(args, "--api", server.URL))
	cmd.SetOut(io.Discard)
	cmd.SetErr(io.Discard)
	if err := cmd.ExecuteContext(t.Context()); err != nil {
		return "", err
	}
	return <-sent, nil
}

func TestArgumentsAreReadAsUsersTypeThem(t *testing.T) {
	create := func(flags ...string) []string { return append([]string{"key", "create", "--name", "a"}, flags...) }
	for want, forms := range map[string][][]string{
		`"models":["a","b*"]`:             {create("--models", "a,b*"), create("--models", "a, b*"), create("--models", "a", "--models", "b*")},
		`"models":[""]`:                   {create("--models", ""), create("--models", ",")}, // never all models
		`"limits":["1000/m","4 streams"]`: {create("--limit", "1,000/min, 4 streams"), create("--limit", "1k rpm", "--limit", "4 streams")},
		"Bearer omx_abcd ":                {create("--token", "\"omx_abcd\"\r\n"), create("--token", "Bearer omx_ab\ncd")},
		`"nodes":["a","b"]`:               {{"place", "m", "--nodes", "a, b"}, {"place", "m", "--nodes", "a b"}},
		`"slots":10`:                      {{"engine", "add", "box:1", "--slots", "010"}, {"engine", "add", "box:1", "--slots", "0xa"}},
		`"address":"http://studio:11435"`: {{"invite", "a", "--address", "studio:11435"}, {"invite", "a", "--address", " http://studio:11435"}},
		`"uses":1000`:                     {{"token", "create", "--uses", "1k"}, {"token", "create", "--uses", "1e3"}},
		`"priority":"high"`:               {create("--priority", "High")},
		`"nodes":[]`:                      {{"place", "m", "--nodes", ""}},
		`"labels":{"a":"1","b":"2"}`:      {{"place", "m", "--label", "a=1, b=2"}},
		`"labels":{"a":"1,2"}`:            {{"place", "m", "--label", "a=1,2"}},
	} {
		for _, args := range forms {
			if got, err := sentBy(t, args...); err != nil || !strings.Contains(got, want) {
				t.Errorf("%q sends %s, want %s: %v", args, got, want, err)
			}
		}
	}
}

func TestAnEnginesKeyIsReadFromAFileAsUsersSaveIt(t *testing.T) {
	n := startRoutes(t, map[string]string{"POST /api/v1/engines": "{}"})
	t.Chdir(t.TempDir())
	const file = "key.txt"
	var cases outputCases
	for _, tc := range []struct{ text, key string }{
		{"OPENROUTER_API_KEY=sk-1\n", "sk-1"},
		{"export NAME=\"sk-1\" # mine\r\n", "sk-1"},
		{"api_key = 'sk-1'", "sk-1"},
		{"# for the office\n\nsk-1\n", "sk-1"},
		{"QUJD0A==\n", "QUJD0A=="},
		{"pass=word\n", "pass=word"},
		{"#pass\n", "#pass"},
		{"sk-1\nsk-2\n", "sk-1sk-2"},
		{"A_KEY=sk-1\nB_KEY=sk-2\n", ""},
		{"API_KEY=\n", ""},
		{"# paste it here\n", ""},
	} {
		if err := os.WriteFile(file, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, said, err := n.run(t, "engine", "add", "box:1", "--api-key-file", file)
		if err != nil {
			said = err.Error()
		}
		sent := err == nil && strings.Contains(n.body, `"api_key":"`+tc.key+`"`)
		if sent != (tc.key != "") || strings.Contains(said, "sk-") {
			t.Errorf("%q sends %s, and says %q", tc.text, n.body, said)
		}
		cases.add(strconv.Quote(tc.text), said)
	}
	cases.want(t, "engine-add-key-file")
}

func TestInviteWarnsOfAnAddressThatEndsInARoute(t *testing.T) {
	n := startRoutes(t, map[string]string{"POST /api/v1/invitations": "{}"})
	for address, warned := range map[string]bool{
		"http://box/api": true, "box:11435/v1/": true, "https://box/ai/ui": true, "http://api": false, "ui": false, "https://box/ai": false,
	} {
		if _, said, err := n.run(t, "invite", "a", "--address", address); err != nil || strings.Contains(said, "--address") != warned {
			t.Errorf("%s: %q, %v", address, said, err)
		}
	}
}

func TestAPublicKeyIsReadAsItWasSavedOrPasted(t *testing.T) {
	public, err := ssh.NewPublicKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public())
	if err != nil {
		t.Fatal(err)
	}
	key := string(ssh.MarshalAuthorizedKey(public))
	want, _ := json.Marshal(key)
	t.Chdir(t.TempDir())
	saved := func(name, text string) string {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	for _, arg := range []string{
		key, `"` + key + `"`, key[:40] + "\n" + strings.TrimSpace(key[40:]) + " me@box",
		saved("ssh-key.pub", key), saved("mark.pub", "\ufeff"+key), saved("windows.pub", asUTF16(key)),
	} {
		if got, err := sentBy(t, "key", "add", "a", arg); err != nil || !strings.Contains(got, string(want)) {
			t.Errorf("%q sends %s: %v", arg, got, err)
		}
	}

	var cases outputCases
	for _, file := range []string{
		saved("two.pub", key+key),
		saved("private", asUTF16("-----BEGIN OPENSSH PRIVATE KEY-----\n")),
		saved("putty.ppk", "PuTTY-User-Key-File-3: ssh-ed25519\n"),
		saved("large", strings.Repeat("x", maxPublicKey+1)),
	} {
		_, err := sentBy(t, "key", "add", "a", file)
		if err == nil {
			t.Errorf("%s: got no error, want one", file)
		}
		cases.add(file, err)
	}
	cases.want(t, "key-add-errors")
}

func TestConfigShowDoesNotPassTheDefaultsOffAsTheSettingsOfANodeThatRefuses(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = w.Write([]byte(`{"error":{"code":"unauthorized","message":"this key is revoked"}}`))
	}))
	defer node.Close()
	t.Setenv("OLLAMAMAX_API", node.URL)
	var out bytes.Buffer
	cmd := root()
	cmd.SetArgs([]string{"config", "show"})
	cmd.SetOut(&out)
	if err := cmd.ExecuteContext(t.Context()); err == nil || out.Len() > 0 {
		t.Errorf("%v: %.100s", err, &out)
	}
	if elsewhere := (clientFlags{remote: true, api: "tower"}); elsewhere.onThisMachine() {
		t.Error("the settings of this machine would be shown for another one")
	}
}

func TestConfigShowWithoutANodePrintsAFileThatPassesTheCheck(t *testing.T) {
	const gone = "http://127.0.0.1:1" // the port of a closed server may go to the next one
	t.Setenv("OLLAMAMAX_API", gone)
	needsNoService(t)
	run := func(args ...string) (stdout, stderr string, err error) {
		var out, notes bytes.Buffer
		cmd := root()
		cmd.SetArgs(args)
		cmd.SetOut(&out)
		cmd.SetErr(&notes)
		err = cmd.ExecuteContext(t.Context())
		return out.String(), notes.String(), err
	}
	shown, note, err := run("config", "show")
	if err != nil || !strings.Contains(shown, "voters: 5") || !strings.Contains(note, "defaults") {
		t.Fatalf("%v\n%s\n%s", err, note, shown)
	}
	file := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(file, []byte(shown+"schedule.ceiling: true\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, note, err := run("config", "check", file); out != "ok\n" || !strings.Contains(note, "schedule.ceiling") {
		t.Errorf("%q %q %v", out, note, err)
	}
	again, _, err := run("config", "show", "--config", file) // now each line has a comment, also those with empty lists
	if _, parseErr := config.Parse(file, []byte(again)); err != nil || parseErr != nil || !strings.Contains(again, "announce: [] # "+file) {
		t.Errorf("%v, %v\n%s", err, parseErr, again)
	}
	if _, _, err := run("config", "show", "--api", gone); err == nil {
		t.Error("the defaults are shown for a machine that --api names")
	}
}
