package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// storm is an overload of three nodes, and a calm after it.
type storm struct {
	flags      []string
	over, calm time.Duration
	capacity   float64 // requests a second that the engines serve
	believed   string  // engine.slots
	drizzle    float64 // share of the capacity that is asked for in the calm
	enough     float64 // share answered in three seconds of the calm, at which it is over; 0: it lasts
}

// weather is the result of a storm.
type weather struct {
	sent, seen int           // by clients, by engines
	whole      []float64     // share of the requests sent in each second that were answered whole
	good       []int         // responses in each second
	recovered  time.Duration // from the end of the overload on; -1: never
	calmed     bool          // enough was answered in three seconds of the calm in a row
	lasted     time.Duration // until the last response
	amplified  float64
	statuses   map[int]int
}

func (s storm) run(t *testing.T) (w weather) {
	t.Helper()
	config := "engine: {slots: " + s.believed + "}\n"
	var members []*member
	for _, name := range []string{"a", "b", "c"} {
		members = append(members, tuned(t, name, config, append([]string{"-model", "m"}, s.flags...)...))
	}
	c := form(t, members...)
	c.warm(t, "m", c...)
	before := 0
	for _, m := range c {
		before += int(counts(t, m).Requests)
	}
	seconds := int((s.over + s.calm) / time.Second)
	sent, whole, good := make([]atomic.Int64, seconds+1), make([]atomic.Int64, seconds+1), make([]atomic.Int64, seconds+60)
	var mu sync.Mutex
	w.statuses = map[int]int{}
	var running sync.WaitGroup
	began := time.Now()
	var due float64
	for i, last := 0, began; ; i++ {
		time.Sleep(5 * time.Millisecond)
		now := time.Now()
		elapsed := now.Sub(began)
		w.calmed = w.calmed || s.enough > 0 && s.calmed(sent, whole, elapsed)
		if elapsed >= s.over+s.calm || w.calmed {
			break
		}
		rate := 3 * s.capacity
		if elapsed > s.over {
			rate = s.drizzle * s.capacity
		}
		due += now.Sub(last).Seconds() * rate
		last = now
		for ; due >= 1; due-- {
			w.sent++
			second := int(elapsed / time.Second)
			sent[second].Add(1)
			url := c[w.sent%3].url
			n := w.sent
			running.Go(func() {
				status := impatient(t.Context(), url, n)
				mu.Lock()
				w.statuses[status]++
				mu.Unlock()
				if status == http.StatusOK {
					whole[second].Add(1)
					good[int(time.Since(began)/time.Second)].Add(1)
				}
			})
		}
	}
	seconds = min(seconds, int(time.Since(began)/time.Second))
	running.Wait()
	w.lasted = time.Since(began)
	for _, m := range c {
		w.seen += int(counts(t, m).Requests)
	}
	w.seen -= before
	w.amplified = float64(w.seen) / float64(w.sent)
	over := int(s.over / time.Second)
	w.recovered = -1
	for i := range seconds {
		w.whole = append(w.whole, float64(whole[i].Load())/float64(max(1, sent[i].Load())))
		w.good = append(w.good, int(good[i].Load()))
	}
	for i := seconds - 1; i >= over && w.whole[i] >= 0.95; i-- {
		w.recovered = time.Duration(i-over) * time.Second
	}
	var shares []string
	for _, share := range w.whole {
		shares = append(shares, fmt.Sprintf("%.0f", 100*share))
	}
	t.Logf("%d sent, %d seen by engines (%.2f), statuses %v; whole of those sent in each second, %%: %s; answers a second %v; recovered %v after the overload",
		w.sent, w.seen, w.amplified, w.statuses, strings.Join(shares, " "), w.good, w.recovered)
	return w
}

// calmed reports whether enough requests were answered in three seconds of the calm in a row.
func (s storm) calmed(sent, whole []atomic.Int64, elapsed time.Duration) bool {
	row := 0
	for i := int(s.over / time.Second); i < int(elapsed/time.Second) && row < 3; i++ {
		row++
		if float64(whole[i].Load()) < s.enough*float64(sent[i].Load()) {
			row = 0
		}
	}
	return row == 3
}

// impatient sends a request and waits 3 s for the response. It returns the status, or 0 without a whole response.
func impatient(ctx context.Context, url string, i int) int {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	body := fmt.Sprintf(`{"model":"m","prompt":"request %d","stream":true,"options":{"num_predict":10}}`, i)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/api/generate", strings.NewReader(body))
	if err != nil {
		return 0
	}
	resp, err := loadClient.Do(r)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode == http.StatusOK && !strings.Contains(string(text), `"done":true`) {
		return 0
	}
	return resp.StatusCode
}

// stormy is a storm on three nodes whose engines serve the given number of requests at once, each in 0.4 s. The flags say what an engine
// does with more requests. The nodes believe that the engines have four times as many slots.
func stormy(slots int, flags ...string) storm {
	return storm{
		over: 10 * time.Second, calm: 12 * time.Second, drizzle: 0.65, capacity: float64(3*slots) / 0.4, believed: fmt.Sprint(4 * slots),
		flags: append([]string{"-slots", fmt.Sprint(slots), "-first-token", "320ms", "-token-gap", "9ms"}, flags...),
	}
}

func TestFiguresOfARetryStorm(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	// The engines refuse requests when they are full. These go back to the queue, and the nodes send fewer.
	w := stormy(8, "-queue", "2").run(t)
	if w.recovered < 0 || w.recovered > 10*time.Second || w.amplified > 1.3 {
		t.Errorf("recovered after %v, amplified %.2f", w.recovered, w.amplified)
	}
}
