package enginetest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// The loads, windows and refusals are compared with a real Ollama's in e2e/conformance. These tests
// cover what Debian's llama.cpp lacks: the waits and the copies in a shared KV cache.

// startShared starts an Ollama whose model has four slots in a cache of 4,096 tokens.
func startShared(t *testing.T) (*rig, func()) {
	return start(t, Config{Context: 4096, FirstToken: time.Second, GPU: &GPU{VRAM: 8 << 30}})
}

func TestARequestWaitsUntilItFitsIntoTheSharedCache(t *testing.T) {
	for _, row := range []struct {
		name, prompt, images string
		want                 time.Duration
	}{
		{"short prompts", "x", "", time.Second},
		{"two prompts fit", strings.Repeat(" x", 2000), "", 2 * time.Second},
		{"an image takes all slots", "x", `"AAAA"`, 4 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, stop := startShared(t)
			defer stop()

			var requests sync.WaitGroup
			for range 4 {
				requests.Go(func() {
					r.post("/api/generate", fmt.Sprintf(`{"model":"m","prompt":%q,"images":[%s]}`, row.prompt, row.images))
				})
			}
			if got := took(requests.Wait); got != row.want {
				t.Errorf("%s: four requests took %v, want %v", row.name, got, row.want)
			}
		})
	}
}

func TestSharedSlotsPrefillACommonPrefixOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, stop := startShared(t)
		defer stop()

		var requests sync.WaitGroup
		for i := range 3 {
			requests.Go(func() {
				r.post("/api/generate", fmt.Sprintf(`{"model":"m","prompt":"%s %d"}`, strings.Repeat(" x", 1000), i))
			})
			time.Sleep(time.Millisecond)
		}
		requests.Wait()
		if got := r.Stats().PrefilledTokens; got > 1100 {
			t.Errorf("got %d prefilled tokens, want about 1,000", got)
		}
	})
}
