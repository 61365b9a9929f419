package gateway

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestTheSearchForAnEchoFindsWhatASearchForEachPhraseFinds(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	text := func(n int) (b []byte) {
		for range n {
			b = append(b, "ab"[random.IntN(2)])
		}
		return b
	}
	for range 300 {
		body, want := text(random.IntN(400)), 10
		var phrases []phrase
		for at := range 10 {
			p := phrase{at, text(6 + random.IntN(8))}
			phrases = append(phrases, p)
			if bytes.Contains(body, p.text) {
				want = min(want, at)
			}
		}
		if got := firstPhraseIn(body, phrases, 10); got != want {
			t.Fatalf("got %d, want %d, for %s in %s", got, want, phrases[min(got, want)].text, body)
		}
	}
}

func TestAnErrorIsHiddenIfTheSearchForAnEchoGivesUp(t *testing.T) {
	text, body := strings.Repeat("a a a a a a b ", 35), bytes.Repeat([]byte("a "), maxComparisons/64)
	if got := beforeEcho(text, "m", body[:1000]); got != text {
		t.Errorf("with a short body: %q", got)
	}
	if got := beforeEcho(text, "m", body); got != "" {
		t.Errorf("with a long body: %q", got)
	}
}

func BenchmarkTheSearchForAnEchoInALargeBody(b *testing.B) {
	text, body := strings.Repeat("a b ", 120), bytes.Repeat([]byte("a cat and a bat "), 2<<20)
	b.SetBytes(int64(len(body)))
	for b.Loop() {
		beforeEcho(text, "m", body)
	}
}
