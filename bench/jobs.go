//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// A background job keeps the only slot busy, and a user asks short questions.
const (
	jobResponses    = 4
	jobPromptTokens = 2000
	jobTokens       = 1900
	questionTokens  = 30 // of the prompt, and of the response
	questionGap     = 30 * time.Second
	idleQuestions   = 5
)

const jobsMethod = `One engine has one slot, processes prompts at 900 tokens/s, and takes 30 ms per generated token. A job with ` + "`X-Priority: low`" + `
sends four requests, one after the other. Each has a prompt of 2,000 tokens and a streamed response of 1,900, and takes about
a minute. Until the job ends, a question of 30 tokens with a response of 30 arrives every 30 s, the first after 15 s.

The question's delay is the 95th percentile of its time to first token, minus the median on the idle engine without a gateway.
With so few questions, that is the slowest one. A response that will end within a second is not paused, so a question can wait
that long. "Without pausing" is ` + "`gateway: {resume: {pause: false}}`" + `; the benchmark fails if the pauses change the job's text.
With a prompt cache, the engine keeps the job's prompt during a question. Without one, it processes the prompt and the
generated text again after each pause. All gateways run once, side by side, each with its own engine. Lower is better.`

var jobGateways = []string{ollamamax, unpaused, direct, "nginx", herd}

var jobWorkloads = []workload{
	{name: "with a prompt cache", models: m, engines: [][]string{jobEngine("100000")}},
	{name: "without a prompt cache", models: m, engines: [][]string{jobEngine("0")}},
}

func jobEngine(kept string) []string {
	return []string{"-slots", "1", "-context", "8192", "-kept", kept, "-prefill", "900", "-token-gap", "30ms"}
}

// jobRun is the result of one gateway. Its times are in seconds.
type jobRun struct {
	idle, busy []float64 // to the first token of each question, before and during the job
	total      float64   // of the job
	text       string    // of the job
}

// measureJobs returns the table of the section on background jobs.
func measureJobs(ctx context.Context) (string, error) {
	s, err := newStage()
	if err != nil {
		return "", err
	}
	defer s.close()
	var started []*gateway
	for _, w := range jobWorkloads {
		for _, name := range jobGateways {
			g, err := s.start(ctx, name, w)
			if err != nil {
				return "", fmt.Errorf("start %s: %w", name, err)
			}
			started = append(started, g)
		}
	}
	log.Print("background jobs: this takes about five minutes")
	runs, errs := make([]jobRun, len(started)), make([]error, len(started))
	var running sync.WaitGroup
	for i, g := range started {
		running.Go(func() {
			if err := runs[i].measure(ctx, g); err != nil {
				errs[i] = fmt.Errorf("%s: %w", g.name, err)
			}
		})
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		return "", err
	}
	return jobsTable(runs)
}

// measure asks questions of the idle engine, and then beside the job. All gateways get the same prompts.
func (r *jobRun) measure(ctx context.Context, g *gateway) error {
	random := rand.New(rand.NewPCG(1, 0))
	for range idleQuestions {
		response, err := g.complete(ctx, words(random, questionTokens), questionTokens, nil)
		if err != nil {
			return err
		}
		r.idle = append(r.idle, response.firstToken.Seconds())
	}
	jobEnded := make(chan struct{})
	var jobErr error
	go func() {
		defer close(jobEnded)
		jobErr = r.runJob(ctx, g)
	}()
	ask := func(prompt string) (reply, error) { return g.complete(ctx, prompt, questionTokens, nil) }
	err := r.askUntil(ask, random, jobEnded)
	return errors.Join(jobErr, err)
}

func (r *jobRun) runJob(ctx context.Context, g *gateway) error {
	random := rand.New(rand.NewPCG(2, 0))
	began := time.Now()
	for range jobResponses {
		response, err := g.complete(ctx, words(random, jobPromptTokens), jobTokens, http.Header{"X-Priority": {"low"}})
		if err != nil {
			return fmt.Errorf("the job: %w", err)
		}
		r.text += response.text
	}
	r.total = time.Since(began).Seconds()
	return nil
}

// askUntil asks questions on schedule, even while earlier ones wait. It returns when the job and all questions have ended.
func (r *jobRun) askUntil(ask func(prompt string) (reply, error), random *rand.Rand, jobEnded <-chan struct{}) (err error) {
	var asking sync.WaitGroup
	var mu sync.Mutex
	for wait := questionGap / 2; ; wait = questionGap {
		select {
		case <-jobEnded:
			asking.Wait()
			return err
		case <-time.After(wait):
		}
		question := words(random, questionTokens)
		asking.Go(func() {
			response, failed := ask(question)
			mu.Lock()
			defer mu.Unlock()
			r.busy = append(r.busy, response.firstToken.Seconds())
			err = errors.Join(err, failed)
		})
	}
}

// complete asks for so many tokens at temperature 0.
func (g *gateway) complete(ctx context.Context, prompt string, tokens int, header http.Header) (reply, error) {
	request := map[string]any{
		"model":    "m",
		"messages": []message{{"user", prompt}},
		"options":  map[string]int{"temperature": 0, "num_predict": tokens},
	}
	return g.chat(ctx, http.DefaultClient, request, header)
}

// jobsTable formats the runs, which are ordered by workload and then by gateway.
func jobsTable(all []jobRun) (string, error) {
	var table strings.Builder
	table.WriteString("| Engine | Gateway | Questions | Question's delay, s | Job's time, s | Divided by its time without pausing |\n")
	table.WriteString("|---|---|---:|---:|---:|---:|\n")
	for i, w := range jobWorkloads {
		runs := all[i*len(jobGateways):]
		of := func(name string) jobRun { return runs[slices.Index(jobGateways, name)] }
		if of(ollamamax).text != of(unpaused).text {
			return "", fmt.Errorf("%s: the pauses have changed the job's text", w.name)
		}
		for _, name := range jobGateways {
			r := of(name)
			log.Printf("%s, %s: seconds to the first token of each question: %.2f", w.name, name, r.busy)
			delay := percentile(r.busy, 95) - median(of(direct).idle)
			ratio := r.total / of(unpaused).total
			fmt.Fprintf(&table, "| %s | %s | %d | %.3f | %.1f | %.3f |\n", w.name, name, len(r.busy), delay, r.total, ratio)
		}
	}
	return table.String(), nil
}

// percentile uses the nearest-rank method.
func percentile(values []float64, percent float64) float64 {
	rank := int(math.Ceil(percent * float64(len(values)) / 100))
	return slices.Sorted(slices.Values(values))[rank-1]
}
