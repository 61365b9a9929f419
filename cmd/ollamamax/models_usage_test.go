package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestTheLastUseIsShownInRoundUnits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for ago, want := range map[time.Duration]string{
			-time.Hour: "just now", time.Minute: "just now", 90 * time.Minute: "90 minutes ago", 47 * time.Hour: "47 hours ago",
			2400 * time.Hour: "100 days ago",
		} {
			if got := lastUsedText(time.Now().Add(-ago)); got != want {
				t.Errorf("%v is shown as %q, want %q", ago, got, want)
			}
		}
	})
}

func TestTheUniqueSizeNamesTheNodesThatDiffer(t *testing.T) {
	got := uniqueSizeText([]api.Replica{{Node: "a", Size: 2000, SharedSize: 1900}, {Node: "b", Size: 2000}, {Node: "c", Size: 2000}})
	if want := "2.0 kB (a: 100 B)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
