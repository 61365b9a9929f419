package days_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// cost is what some days have cost on one side.
type cost struct {
	Wait      time.Duration           `json:"wait"`
	ByHabit   map[habit]time.Duration `json:"by_habit"`
	Longest   time.Duration           `json:"longest"` // the longest request that a person has watched
	Loads     int64                   `json:"loads"`
	Timeouts  int64                   `json:"timeouts"`
	Truncated int64                   `json:"truncated"`

	read map[string]int // the tokens that the model has read of each prompt, by request.String
}

func sumOf(costs []cost) cost {
	total := cost{ByHabit: map[habit]time.Duration{}}
	for _, c := range costs {
		for of, wait := range c.ByHabit {
			total.addWait(of, wait)
		}
		total.Longest = max(total.Longest, c.Longest)
		total.Loads += c.Loads
		total.Timeouts += c.Timeouts
		total.Truncated += c.Truncated
	}
	return total
}

func (c *cost) addWait(of habit, wait time.Duration) {
	c.Wait += wait
	c.ByHabit[of] += wait
}

// player plays a household's days on one side.
type player struct {
	t         *testing.T
	household *household
	side      side

	mu     sync.Mutex
	today  cost
	trace  io.Writer
	traced map[int]int // the number of loads that the trace has, by machine
}

func newPlayer(t *testing.T, h *household, s side, trace io.Writer) *player {
	return &player{t: t, household: h, side: s, trace: trace, traced: map[int]int{}}
}

func play(t *testing.T, h *household, s side, trace io.Writer) (costs [days]cost) {
	p := newPlayer(t, h, s, trace)
	h.takeVRAM(s.engines()[0], 0)
	for day, activities := range h.days {
		if day > 0 {
			time.Sleep(10 * time.Second)
			s.passNight()
		}
		fmt.Fprintf(trace, "-- day %d\n", day+1)
		costs[day] = p.playDay(activities)
	}
	return costs
}

func (p *player) playDay(activities []activity) cost {
	p.today = cost{ByHabit: map[habit]time.Duration{}, read: map[string]int{}}
	loadsBefore, truncatedBefore := p.engineCounts()
	for _, a := range activities {
		p.playActivity(a)
	}

	loads, truncated := p.engineCounts()
	p.today.Loads = loads - loadsBefore
	p.today.Truncated = truncated - truncatedBefore
	return p.today
}

func (p *player) engineCounts() (loads, truncated int64) {
	for _, engine := range p.side.engines() {
		stats := engine.Stats()
		loads += stats.Loads
		truncated += stats.Truncated
	}
	return loads, truncated
}

func (p *player) playActivity(a activity) {
	if a.unloads {
		unloadAll(p.side.engines()[0])
	}
	time.Sleep(a.after)
	if a.gameVRAM > 0 {
		pc := p.side.engines()[0]
		p.household.takeVRAM(pc, a.gameVRAM)
		defer p.household.takeVRAM(pc, 0)
		time.Sleep(time.Minute)
	}

	var sessions sync.WaitGroup
	for i, s := range a.sessions {
		s.onLaptop = p.household.hasLaptop && i == len(a.sessions)-1
		sessions.Go(func() { p.playSession(a.habit, s) })
	}
	sessions.Wait()
}

func (p *player) playSession(of habit, s session) {
	time.Sleep(s.after)
	requests := make(chan request, len(s.requests))
	for _, r := range s.requests {
		requests <- r
	}
	close(requests)

	began := time.Now()
	var threads sync.WaitGroup
	for i := range max(s.threads, 1) {
		threads.Go(func() {
			time.Sleep(time.Duration(i) * time.Millisecond)
			for r := range requests {
				p.complete(of, s, r)
				// No client sends its next request in no time.
				time.Sleep(r.pause + 5*time.Millisecond)
			}
		})
	}
	threads.Wait()

	if s.isScript() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.today.addWait(of, time.Since(began))
	}
}

// complete sends a request until it has its response. After two timeouts a script waits as long as a person, so that all work is done.
func (p *player) complete(of habit, s session, r request) {
	timeouts := []time.Duration{time.Hour}
	if s.timeout > 0 {
		timeouts = []time.Duration{s.timeout, s.timeout, time.Hour}
	}

	c := p.household.encode(s, r)
	c.fromLaptop = s.onLaptop
	for _, timeout := range timeouts {
		a := p.send(c, timeout)
		p.record(of, s, r, a)
		if a.timedOut {
			continue
		}

		if a.Status != http.StatusOK || !strings.Contains(a.Body, c.end) {
			p.t.Errorf("%s, %s: got %v, want a complete response", of, r.model, a.Response)
		}
		return
	}
	p.t.Errorf("%s, %s: got no response within an hour", of, r.model)
}

// attempt is the outcome of sending a request once.
type attempt struct {
	clustertest.Response
	timedOut bool
}

var promptCount = regexp.MustCompile(`"(?:prompt_eval_count|prompt_tokens)":(\d+)`)

// promptTokens returns the tokens that the model has read, or 0 if the response is incomplete.
func (a attempt) promptTokens() int {
	match := promptCount.FindStringSubmatch(a.Body)
	if match == nil {
		return 0
	}
	tokens, _ := strconv.Atoi(match[1]) // the pattern has matched digits
	return tokens
}

func (p *player) send(c call, timeout time.Duration) attempt {
	ctx, cancel := context.WithTimeout(p.t.Context(), timeout)
	defer cancel()

	began := time.Now()
	resp := p.side.post(ctx, c)
	resp.Took = time.Since(began)
	return attempt{Response: resp, timedOut: ctx.Err() != nil}
}

func (p *player) record(of habit, s session, r request, a attempt) {
	p.mu.Lock()
	defer p.mu.Unlock()

	read := a.promptTokens()
	p.today.read[r.String()] = read

	remark := ""
	if a.timedOut {
		p.today.Timeouts++
		remark = ", timed out"
	} else if read < sum(r.messages) {
		remark = fmt.Sprint(", truncated to ", read)
	}

	if !s.isScript() {
		p.today.addWait(of, a.Took)
		if !r.isTitle {
			p.today.Longest = max(p.today.Longest, a.Took)
		}
	}

	p.traceLoads()
	fmt.Fprintf(p.trace, "%s %s, %d threads: %s with %d tokens took %.1f s%s\n",
		time.Now().Format(time.TimeOnly), of, s.threads, r.model, sum(r.messages), a.Took.Seconds(), remark)
}

// traceLoads writes the loads that the trace does not have yet. The caller holds the lock.
func (p *player) traceLoads() {
	for i, engine := range p.side.engines() {
		for _, l := range engine.Loads()[p.traced[i]:] {
			fmt.Fprintf(p.trace, "%s     machine %d loads %s with a window of %d, %.0f%% on the CPU\n",
				l.At.Format(time.TimeOnly), i+1, l.Model, l.Context, 100*l.OnCPU)
			p.traced[i]++
		}
	}
}
