package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestTheLastUseIsShownInRoundUnits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cases outputCases
		for _, ago := range []time.Duration{-time.Hour, time.Minute, 90 * time.Minute, 47 * time.Hour, 2400 * time.Hour} {
			cases.add(ago.String(), lastUsedText(time.Now().Add(-ago)))
		}
		cases.want(t, "models/last-used")
	})
}

func TestTheUniqueSizeNamesTheNodesThatDiffer(t *testing.T) {
	got := uniqueSizeText([]api.Replica{{Node: "a", Size: 2000, SharedSize: 1900}, {Node: "b", Size: 2000}, {Node: "c", Size: 2000}})
	if want := "2.0 kB (a: 100 B)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
