package gateway

import (
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/history"
)

// BenchmarkHistoryCost alternates between a gateway without a history and one with it, so that both meet the same load of the machine.
func BenchmarkHistoryCost(b *testing.B) {
	store := history.New(history.Default(), history.Deps{Log: slog.Default(), File: filepath.Join(b.TempDir(), "history.db"),
		FindDamage: func(string) error { return nil }})
	var saving sync.WaitGroup
	saving.Go(func() { store.Run(b.Context()) })
	b.Cleanup(saving.Wait)
	gateways := []http.Handler{benchGateway(b, benchLast, "application/json", nil), benchGateway(b, benchLast, "application/json", store.Add)}
	body := fmt.Sprintf(`{"model":"m","prompt":%q,"stream":false,"options":{"num_predict":16}}`, benchPrompt)
	var took [2][]time.Duration
	for b.Loop() {
		for i, gateway := range gateways {
			r, _ := http.NewRequestWithContext(b.Context(), "POST", "/api/generate", strings.NewReader(body))
			r.RemoteAddr = "127.0.0.1:1234"
			w, began := discard{header: http.Header{}}, time.Now()
			gateway.ServeHTTP(&w, r)
			took[i] = append(took[i], time.Since(began))
			if w.status != http.StatusOK {
				b.Fatal(w.status)
			}
		}
	}
	median := func(list []time.Duration) float64 { slices.Sort(list); return float64(list[len(list)/2]) }
	b.ReportMetric(median(took[0]), "ns-without")
	b.ReportMetric(100*(1-median(took[0])/median(took[1])), "%-of-throughput")
}
