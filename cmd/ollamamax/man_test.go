package main

import "testing"

func TestTheManPageKeepsBackslashesAndQuotes(t *testing.T) {
	if got, want := roff(`C:\data -N ''`), `\&C:\edata \-N \(aq\(aq`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
