package cluster

import (
	"testing"
	"time"
)

func TestADurationIsReadAsUsersWriteIt(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"7d": 7 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "-1d6h": -30 * time.Hour, "0": 0, "90m": 90 * time.Minute, "1h30m": 90 * time.Minute,
		"7 days": 7 * day, "7d 6h": 174 * time.Hour, "2w": 14 * day, "1y": 365 * day, "24H": day, "1 hour 30 min": 90 * time.Minute,
		"1,5h": 90 * time.Minute, " 30 s ": 30 * time.Second, "0.1d": 144 * time.Minute,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q is %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "d", "7", "1M", "1,500s", "7 apples", "1h2d", "1d-6h", "infd", "nand", "999999999d"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q is %v", text, got)
		}
	}
}
