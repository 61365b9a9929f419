package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/mesh/meshtest"
)

// folderMember is a node with a fake Ollama that keeps its models in the returned folder.
func folderMember(t *testing.T, name, models string, flags ...string) (m *member, folder string) {
	t.Helper()
	folder = filepath.Join(t.TempDir(), name+"-models")
	m = tuned(t, name, "", append([]string{"-folder", folder}, flags...)...)
	m.args = m.args[:2] // the engine's; what is configured is models'
	m.models = models
	return m, folder
}

// write puts a model of the given size into an engine's folder.
func write(t *testing.T, folder, model string, size int64, seed uint64) (digest string) {
	t.Helper()
	digest, err := enginetest.WriteModel(folder, model, size, seed)
	if err != nil {
		t.Fatal(err)
	}
	return digest
}

// transfers returns the model transfers that a member knows of.
func transfers(t *testing.T, m *member) []api.Transfer {
	t.Helper()
	var list api.Transfers
	_, text := ask(t, "GET", m.url+"/api/v1/transfers", "")
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return list.Transfers
}

type ended struct {
	text string
	code int
}

// running runs ollamamax without waiting for its end.
func running(t *testing.T, args ...string) <-chan ended {
	t.Helper()
	end := make(chan ended, 1)
	go func() {
		text, code := run(t, args...)
		end <- ended{text, code}
	}()
	return end
}

// middle returns the median.
func middle(of []float64) float64 {
	sorted := slices.Sorted(slices.Values(of))
	return sorted[len(sorted)/2]
}

// firstTokens sends streams at a fixed rate. It returns the times to the first token, sorted.
func firstTokens(t *testing.T, url string, perSecond int, lasting time.Duration) (took []time.Duration) {
	t.Helper()
	var running sync.WaitGroup
	var mu sync.Mutex
	every := time.Second / time.Duration(perSecond)
	began := time.Now()
	for i := range int(lasting / every) {
		due := began.Add(time.Duration(i) * every)
		time.Sleep(time.Until(due))
		running.Go(func() {
			d, err := beginning(url, i, due)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t.Errorf("stream %d: %v", i, err)
				return
			}
			took = append(took, d)
		})
	}
	running.Wait()
	if len(took) == 0 {
		t.Fatal("no stream began")
	}
	slices.Sort(took)
	return took
}

// beginning returns the time from when a stream was due to its first record.
func beginning(url string, i int, due time.Time) (time.Duration, error) {
	body := fmt.Sprintf(`{"model":"m","prompt":"prompt %d of %d","options":{"num_predict":8}}`, i, due.UnixNano())
	resp, err := loadClient.Post(url+"/api/generate", "application/json", strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	r := bufio.NewReader(resp.Body)
	line, err := r.ReadString('\n')
	took := time.Since(due)
	if err == nil && (resp.StatusCode != http.StatusOK || !strings.Contains(line, `"response"`)) {
		err = fmt.Errorf("status %d: %s", resp.StatusCode, line)
	}
	if err == nil {
		_, err = io.Copy(io.Discard, r)
	}
	return took, err
}

// bareStream returns how fast a stream of the mesh alone is on this machine, in bytes a second.
func bareStream(t *testing.T) float64 {
	t.Helper()
	hosts, err := meshtest.Hosts(2)
	if err != nil {
		t.Fatal(err)
	}
	defer hosts[0].Close()
	defer hosts[1].Close()
	var rates []float64
	for range 6 {
		rate, err := meshtest.Stream(t.Context(), hosts[0], hosts[1], 256<<20, meshtest.Fitting)
		if err != nil {
			t.Fatal(err)
		}
		rates = append(rates, rate)
	}
	return middle(rates[1:])
}

// TestFiguresOfATransferBesidePrompts sends prompts to two nodes through a third one: before, while and after one of
// the two fetches a model from the other. The bandwidth limit is a quarter of a bare stream's. While the nodes answer
// prompts, the transfer may use a quarter of the limit.
func TestFiguresOfATransferBesidePrompts(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	const perSecond, without, with, window = 100, 3, 5, 4 * time.Second
	bare := bareStream(t)
	bandwidth := bare / 4
	models := fmt.Sprintf("%s, bandwidth: %.0f", quietModels, bandwidth)
	flags := []string{"-slots", "64", "-first-token", "100ms", "-token-gap", "2ms"}
	entry, _ := folderMember(t, "a", models)
	source, folder := folderMember(t, "b", models, flags...)
	target, other := folderMember(t, "c", models, flags...)
	for _, m := range []*member{source, target} { // both have prompts all the time
		m.args = append(m.args, "--config", configured(t, "engine: {slots: 64}\n"))
	}
	write(t, folder, "m", 1e6, 2)
	write(t, other, "m", 1e6, 2)
	// The transfer lasts some seconds longer than all measurements.
	write(t, folder, "big", int64(bandwidth/4*(with*window+4*time.Second).Seconds()), 1)
	c := form(t, entry, source, target)
	c.warm(t, "m", source, target)
	measure := func(windows int) (p50, p99 []float64) { // of each window, ms
		for range windows {
			took := firstTokens(t, entry.url, perSecond, window)
			at := func(q float64) float64 {
				return float64(took[int(math.Ceil(q*float64(len(took))))-1]) / float64(time.Millisecond)
			}
			p50, p99 = append(p50, at(0.50)), append(p99, at(0.99))
		}
		return p50, p99
	}
	firstTokens(t, entry.url, perSecond, time.Second) // all connections are there
	syscall.Sync()                                    // writing the model is no part of it
	before50, before99 := measure(without)

	ended := running(t, "pull", "big", "--replicas", "2", "--nodes", "b,c", "--api", entry.url)
	have := func() (n int64) {
		for _, one := range transfers(t, target) {
			n += one.Have
		}
		return n
	}
	eventually(t, "the transfer runs", func() bool { return have() > 0 })
	firstTokens(t, entry.url, perSecond, time.Second) // it has made way
	began, first := time.Now(), have()
	with50, with99 := measure(with)
	rate := float64(have()-first) / time.Since(began).Seconds()
	select {
	case e := <-ended:
		t.Errorf("the transfer ended before the measurement: %d %s", e.code, e.text)
	default:
		if e := <-ended; e.code != 0 {
			t.Errorf("pull: %d %s", e.code, e.text)
		}
	}
	if rate <= 0 {
		t.Errorf("nothing came while it was measured")
	}

	syscall.Sync()
	after50, after99 := measure(without)
	without50, without99 := middle(append(before50, after50...)), middle(append(before99, after99...))
	added := 100 * (middle(with99)/without99 - 1)
	t.Logf("a bare stream %.0f MB/s, models.bandwidth %.0f; %d prompts/s through a remote node, windows of %v, %d before, %d with, %d after",
		bare/1e6, bandwidth/1e6, perSecond, window, without, with, without)
	t.Logf("the transfer had %.0f MB/s beside them: %.1f %% of a bare stream", rate/1e6, 100*rate/bare)
	t.Logf("to the first token, medians of the windows: p50 %.1f ms without, %.1f with; p99 %.1f without (before %.1f, after %.1f), %.1f with (%.1f): %+.1f %%",
		without50, middle(with50), without99, before99, after99, middle(with99), with99, added)
	if added > 60 {
		t.Errorf("a transfer adds %.0f %% to the p99 of the first token", added)
	}
}
