package checkpoints

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// BenchmarkFirstToken times short questions behind a system prompt of 3,000 tokens, by turns with Ollama alone and through a node that has
// its own Ollama. It reports the medians from the third question on. The wider model shows how the fixed costs of a request lose weight.
func BenchmarkFirstToken(b *testing.B) {
	const gate = 0.5
	needPrograms(b)

	for _, width := range []int{64, 256} {
		b.Run(fmt.Sprint("width=", width), func(b *testing.B) {
			m := hybrid
			m.weights = tinymodel.ChatSpec{Family: tinymodel.Qwen35, Width: width}
			aloneURL := borrowOllama(b, m, oneSlot).url()
			nodeURL := startNode(b, "pc", borrowOllama(b, m, oneSlot).url()).url()
			next := shortQuestions(dice{rand.New(rand.NewPCG(1, 1))}, conversation{route: chatRoute, streams: true, limit: 8}, 3000)

			var alone, ours []time.Duration
			ask := func() {
				c, _ := next()
				alone = append(alone, timeFirstToken(b, aloneURL, c))
				ours = append(ours, timeFirstToken(b, nodeURL, c))
			}
			ask()
			ask()
			for b.Loop() {
				ask()
			}

			ratio := medianMS(ours[2:]) / medianMS(alone[2:])
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(medianMS(alone[2:]), "ms-alone")
			b.ReportMetric(medianMS(ours[2:]), "ms-node")
			b.Logf("node / alone: %.3f; the second question took %v alone and %v through the node", ratio, alone[1], ours[1])
			if ratio > gate {
				b.Errorf("got %.2f of Ollama's time to the first token, want at most %.2f", ratio, gate)
			}
		})
	}
}

func timeFirstToken(b *testing.B, url string, c conversation) time.Duration {
	body := encode(c.body())
	began := time.Now()
	resp, err := open(http.MethodPost, url+c.route, "", body)
	must(b, err)
	defer resp.Body.Close()

	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if parseResponse(lines.Text()).generated() != "" {
			took := time.Since(began)
			_, err := io.Copy(io.Discard, resp.Body)
			must(b, err)
			return took
		}
	}
	b.Fatalf("got %s without a token, want a response", resp.Status)
	return 0
}

func medianMS(times []time.Duration) float64 {
	sorted := slices.Sorted(slices.Values(times))
	return sorted[len(sorted)/2].Seconds() * 1000
}
