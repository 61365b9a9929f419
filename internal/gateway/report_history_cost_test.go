//go:build unix

package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/history"
)

func processCPU(b *testing.B) time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// BenchmarkHistoryCost measures requests per CPU second of the whole process, which includes the writer and the garbage
// collector. It alternates between a gateway without a history and one with it, so that both meet the same load of the machine.
func BenchmarkHistoryCost(b *testing.B) {
	const batch = 2000 // a busy node saves less often
	store := history.New(history.Default(), history.Deps{
		Log: slog.Default(), File: filepath.Join(b.TempDir(), "history.db"),
		Node: func() string { return "a" }, FindDamage: func(string) error { return nil },
	})
	gateways := []http.Handler{
		benchGateway(b, benchLast, "application/json", nil), benchGateway(b, benchLast, "application/json", store.Add),
	}
	body := fmt.Sprintf(`{"model":"m","prompt":%q,"stream":false,"options":{"num_predict":16}}`, benchPrompt)
	serveAndSave := func(gateway http.Handler) {
		var saving sync.WaitGroup
		defer saving.Wait()
		ctx, stop := context.WithCancel(b.Context())
		defer stop()
		saving.Go(func() { store.Run(ctx) })
		for range batch {
			r, _ := http.NewRequestWithContext(b.Context(), "POST", "/api/generate", strings.NewReader(body))
			r.RemoteAddr = "127.0.0.1:1234"
			w := discard{header: http.Header{}}
			gateway.ServeHTTP(&w, r)
			if w.status != http.StatusOK {
				b.Fatal(w.status)
			}
		}
	}
	var seconds [2]float64
	for b.Loop() {
		for i, gateway := range gateways {
			before := processCPU(b)
			serveAndSave(gateway)
			seconds[i] += (processCPU(b) - before).Seconds()
		}
	}
	b.ReportMetric(float64(b.N*batch)/seconds[0], "req/cpu-s-without")
	b.ReportMetric(float64(b.N*batch)/seconds[1], "req/cpu-s-with")
	b.ReportMetric(100*(1-seconds[0]/seconds[1]), "%-of-throughput")
}
