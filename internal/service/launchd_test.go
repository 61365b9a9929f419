package service

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestLaunchdDoesNotTakeATimeoutForAStop(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if err := (launchd{}).stop(ctx, launchdService("/Users/al")); err == nil {
		t.Error("got no error, want one that the service did not stop")
	}
}

func TestLaunchdStartsADaemonThatTheUserHadTurnedOff(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the imitation of launchctl is a shell script")
	}
	const launchctl = `#!/bin/sh
case "$1 $2" in
"enable system/ollamamax") : >"$0.enabled" ;;
"bootstrap system") test -e "$0.enabled" || { echo "Bootstrap failed: 5: Input/output error"; exit 5; } ;;
*) exit 113 ;;
esac
`
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	s := launchdService(dir)
	s.Config = filepath.Join(dir, "launchctl") // any file of this user's
	if err := os.WriteFile(filepath.Join(dir, "launchctl"), []byte(launchctl), 0o700); err != nil {
		t.Fatal(err)
	}

	m := launchd{file: filepath.Join(dir, "ollamamax.plist")}
	if err := m.install(t.Context(), s, InstallingUser{Name: "al", Home: dir, UID: os.Getuid()}); err != nil {
		t.Errorf("got %v, want a running daemon", err)
	}
}
