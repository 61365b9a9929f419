package presence

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestTwoAbsencesCountUntilTwoWeeksOfUptime(t *testing.T) {
	const night, day = 8 * time.Hour, 24 * time.Hour
	now := time.Unix(1e9, 0)
	deps := Deps{
		Log: slog.New(slog.DiscardHandler), File: filepath.Join(t.TempDir(), "absences.json"), Changed: func() {},
		RepairAfter: func() time.Duration { return 10 * time.Minute }, Wall: func() time.Time { return now },
	}
	tracker := New(deps)
	run := func(d time.Duration) {
		for range d / time.Minute {
			now = now.Add(time.Minute)
			tracker.advance()
		}
	}
	expect := func(want bool, after string) {
		t.Helper()
		if tracker.Intermittent() != want {
			t.Fatalf("after %s, intermittent is %v", after, !want)
		}
	}
	run(day)
	tracker.Missed(night)
	if _, err := os.Stat(deps.File); err == nil {
		t.Error("a node that was only cut off has written its file")
	}
	now = now.Add(night)
	tracker.Missed(night)
	tracker.Missed(night)
	expect(false, "one night that two peers report")
	now = now.Add(night)
	tracker.Missed(night)
	tracker = New(deps)
	expect(true, "two nights and a restart")
	now = now.Add(365 * day)
	run(13 * day)
	expect(true, "a clock jump and 13 days")
	run(2 * day)
	expect(false, "15 days")
}
