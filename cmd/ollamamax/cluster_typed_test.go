package main

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestADashReadsASecretFromStandardInput(t *testing.T) {
	n := startRoutes(t, map[string]string{"POST /api/v1/engines": "{}"})
	t.Setenv("OLLAMAMAX_API", n.URL)
	tr := newTranscript(t)
	for _, tc := range []struct {
		line, stdin string
		status      int
		sent        string // in the request
	}{
		{"status --token -", "\n", exitUsage, ""},
		{"status --token -", strings.Repeat("x", maxPipedSecret+1), exitUsage, ""},
		{"status --token -", "k\x00e\x00y\x00", 1, ""},
		{"serve --join - --config /no/such/file", "", exitUsage, ""},
		{"install --join -", "omx1-abc\n", exitUsage, ""},
		{"restore - --token -", "x", exitUsage, ""},
		{"engine add box:1 --api-key-file - --token -", "x", exitUsage, ""},
		{"engine add box:1 --api-key-file -", "API_KEY=sk-1\n", 0, `"api_key":"sk-1"`},
		{"engine add box:1 --api-key -", "", 0, `"api_key":"-"`}, // a common placeholder for engines that need no key
	} {
		var out strings.Builder
		status := runPiped(t.Context(), tc.stdin, &out, strings.Fields(tc.line)...)
		if status != tc.status || !strings.Contains(n.body, tc.sent) {
			t.Errorf("%s: status %d, %q, sent %q", tc.line, status, &out, n.body)
		}
		if status != 0 {
			tr.add(fmt.Sprintf("$ ollamamax %s <<< %.12q", tc.line, tc.stdin), out.String())
		}
	}
}

func runPiped(ctx context.Context, stdin string, out io.Writer, args ...string) (status int) {
	program := root()
	program.SetArgs(args)
	program.SetIn(strings.NewReader(stdin))
	program.SetOut(out)
	program.SetErr(out)
	return execute(ctx, program)
}

func TestConnectReadsItsKeyAndAddressAsOtherCommandsDo(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0)) // connect lowers it
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, func(s *clustertest.Setup) { s.Config.API.Listen = ":11435" })[0]
		var key api.Key
		if err := a.API().Call(t.Context(), "POST", "/api/v1/keys", api.KeyRequest{User: "guest"}, &key); err != nil {
			t.Fatal(err)
		}
		laptop := context.WithValue(t.Context(), networkKey{}, c.Net.AddHost("laptop"))
		for typed, port := range map[string]string{"http://127.0.0.1:11500/": "11500", "11501": "11501", "127.0.0.1": "11434"} {
			ctx, cancel := context.WithTimeout(laptop, 5*time.Second)
			var out strings.Builder
			args := []string{"connect", a.URLFromOutside(), "--token", "-", "--listen", typed, "--data-dir", t.TempDir()}
			status := runPiped(ctx, asUTF16(key.Key+"\n"), &out, args...)
			cancel()
			if status != 0 || !strings.Contains(out.String(), "http://127.0.0.1:"+port) {
				t.Errorf("--listen %s: status %d: %s", typed, status, &out)
			}
		}
	})
}

func TestCtrlCWhileASecretIsReadSaysSo(t *testing.T) {
	stdin, keyboard := io.Pipe()
	defer keyboard.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	var out strings.Builder
	program := root()
	program.SetArgs([]string{"status", "--token", "-"})
	program.SetIn(stdin)
	program.SetErr(&out)
	if status := execute(ctx, program); status != exitFailure || !strings.Contains(out.String(), "interrupted") {
		t.Errorf("status %d: %s", status, &out)
	}
}
