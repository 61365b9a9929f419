package logfile

import (
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// dataDir returns a folder for Keep. The runtime holds the crash file open until the process ends, and Windows removes no open file.
func dataDir(t *testing.T) string {
	dir := t.TempDir()
	t.Cleanup(func() { _ = debug.SetCrashOutput(nil, debug.CrashOptions{}) })
	return dir
}

func TestAPanicIsKeptAcrossRestartsWithoutItsValue(t *testing.T) {
	quiet := slog.New(slog.NewTextHandler(io.Discard, nil))
	if dir := os.Getenv("CRASH_IN"); dir != "" {
		Keep(dir, quiet)
		panic("private\n\ngoroutine private\nprivate()")
	}
	dir := dataDir(t)
	crashing := exec.Command(os.Args[0], "-test.run", t.Name())
	crashing.Env = append(os.Environ(), "CRASH_IN="+dir)
	if crashing.Run() == nil {
		t.Fatal("no crash")
	}
	for range 3 {
		if got := LastCrash(dir); !strings.Contains(got, t.Name()+"(...)") || strings.Contains(got, "private") {
			t.Fatal(got)
		}
		log, finish := Keep(dir, quiet)
		log.Warn("http: panic serving: private\n" + string(debug.Stack()))
		log.Warn("engine output", "line", "private: out of memory")
		finish(io.ErrClosedPipe)
	}
	got := Recent(dir)
	for part, want := range map[string]int{"run crashed": 1, "private": 0, "out of memory": 3, "closed pipe": 3, "logfile_test.go": 3} {
		if strings.Count(got, part) != want {
			t.Errorf("want %q %d times:\n%s", part, want, got)
		}
	}
}

func TestTheCopyOfTheLogIsRotated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := dataDir(t)
		log, finish := Keep(dir, slog.New(slog.NewTextHandler(io.Discard, nil)))
		for i := range 450 {
			log.Info(strings.Repeat("x", 7000), "n", i)
		}
		finish(nil)
		for _, name := range []string{currentLog, previousLog} {
			if size := sizeOf(filepath.Join(dir, Folder, name)); size == 0 || size > maxLog+maxMessage {
				t.Errorf("%s has %d bytes", name, size)
			}
		}
		got := Recent(dir)
		if len(got) > MaxRead || !strings.Contains(got, `"420"`) || !strings.HasSuffix(got, "\"449\"}\n") {
			t.Errorf("%d bytes, or not the last records", len(got))
		}
	})
}

func TestOnlyLaunchdsLogIsLimited(t *testing.T) {
	testenv.SkipOnWindows(t, "launchd")
	t.Setenv("HOME", t.TempDir())
	dir := filepath.Join(os.Getenv("HOME"), "Library", "Logs")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, limited := range map[string]bool{"ollamamax.log": true, "ollamamax-debug.log": false, "mine.log": false} {
		synctest.Test(t, func(t *testing.T) {
			f, err := openToAppend(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			LimitServiceLog(t.Context(), f)
			_ = f.Truncate(maxServiceLog)
			_, _ = f.WriteString("\nold\n")
			time.Sleep(checkEvery + time.Second)
			_, _ = f.WriteString("new\n")
			old, _ := os.ReadFile(f.Name() + ".1")
			if size := sizeOf(f.Name()); (size == 4) != limited || (string(old) == "old\n") != limited {
				t.Errorf("%s has %d bytes, and its copy %q", name, size, old)
			}
		})
	}
}

func TestAnEnginesOutputIsKeptOnlyIfItCannotQuoteAPrompt(t *testing.T) {
	const load = "0.00.035.120 E llama_model_load: error loading model: cause"
	for _, c := range []struct {
		text           string
		hadInput, kept bool
	}{
		{"Error: cause", false, true},
		{"Error: cause", true, false},
		{load, true, true},
		{`time=1 level=ERROR source=sched.go:794 msg="error loading llama server" error=cause`, true, true},
		{`time=1 level=WARN source=parser.go:1 msg="bad tool call" text="` + load, true, false},
	} {
		var main, file strings.Builder
		text := slog.NewTextHandler(&main, nil)
		line := EngineLine{Text: c.text + " secret", Masked: c.text, HadInput: c.hadInput}
		slog.New(slog.NewMultiHandler(text, newHandler(&file, text))).Error("engine output", "line", line)
		if got := file.String(); strings.Contains(got, "cause") != c.kept || strings.Contains(got, "secret") {
			t.Errorf("%+v: %s", c, got)
		}
		if !strings.HasSuffix(main.String(), "cause secret\"\n") {
			t.Errorf("the main log has %s", &main)
		}
	}
}
