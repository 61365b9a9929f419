package service

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLaunchdWaitsAsLongAsTheNode(t *testing.T) {
	for stopTime, want := range map[time.Duration]string{0: "60", 31 * time.Second: "60", 635 * time.Second: "635"} {
		s := launchdService("/Users/al")
		s.StopTime = stopTime
		if text := plist(s, InstallingUser{Name: "al"}); !strings.Contains(text, "<key>ExitTimeOut</key><integer>"+want+"<") {
			t.Errorf("for a stop of %v:\n%s", stopTime, text)
		}
	}
}

func TestWindowsHearsOfProgressUntilTheNodeHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checkpoints []uint32
		p := &program{ended: make(chan struct{})}
		p.stop = func() { time.AfterFunc(3500*time.Millisecond, func() { close(p.ended) }) }
		p.report = func(checkpoint uint32, _ time.Duration) { checkpoints = append(checkpoints, checkpoint) }
		if err := p.Stop(nil); err != nil || !slices.Equal(checkpoints, []uint32{1, 2, 3}) {
			t.Errorf("checkpoints %v, error %v", checkpoints, err)
		}
	})
}
