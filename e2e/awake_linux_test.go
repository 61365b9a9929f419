package e2e

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestWithoutSleepSettingsBothMachinesStayAwakeDuringAResponse(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	asked := fakeMember(t, "asked")
	writer := &member{name: "writer", dataDir: filepath.Join(t.TempDir(), "writer"), args: []string{"--engine-url", startFake(t, "-token-gap", "1s")}}
	var marks []string
	for _, m := range []*member{asked, writer} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "systemd-inhibit"), []byte("#!/bin/sh\ntouch $0.held; cat; rm $0.held"), 0o755); err != nil {
			t.Fatal(err)
		}
		m.env, marks = []string{"PATH=" + dir + ":" + os.Getenv("PATH")}, append(marks, filepath.Join(dir, "systemd-inhibit.held"))
	}
	held := func() (n int) {
		for _, mark := range marks {
			if _, err := os.Stat(mark); err == nil {
				n++
			}
		}
		return n
	}
	form(t, asked, writer)
	if held() != 0 {
		t.Error("an idle machine is kept awake")
	}
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	r, err := http.NewRequestWithContext(ctx, "POST", asked.url+"/api/generate", strings.NewReader(`{"model":"m","prompt":"Hello"}`))
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	eventually(t, "both forbid sleep", func() bool { return held() == 2 })
	leave()
	eventually(t, "both may sleep again", func() bool { return held() == 0 })
}
