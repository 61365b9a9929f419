//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// A background job keeps an engine busy, and a user asks short questions. job_workloads.go has the jobs.
const (
	questionTokens = 30 // of the prompt, and of the response
	questionGap    = 30 * time.Second

	// The gates.
	longestDelay = time.Second
	largestRatio = 1.15
)

const jobsMethod = `A job with ` + "`X-Priority: low`" + ` keeps one [engine](#the-mock-engines) busy for about 200 s. Meanwhile a question of 30 tokens with a response
of 30 arrives every 30 s. The engine processes 900 prompt tokens/s, takes 30 ms per token for one stream, and loads a model in 3 s. It has memory for one model,
so a question for a second model evicts the job's model and its cache. The programs' requests have their real form, but the lengths are our own choice.

| Job | Request | Prompt tokens | Response tokens |
|---|---|---:|---|
| A script with eight threads | ` + "`/api/chat`" + `, streamed | 200 | 500 |
| A script with one thread | ` + "`/api/chat`" + `, streamed | 2,000 | 1,900 |
| Karakeep | ` + "`/api/generate`" + `, streamed, with a schema and ` + "`num_ctx`" + ` | 1,500 | 300 |
| Home Assistant's AI task | ` + "`/api/chat`" + `, streamed, with a schema and ` + "`num_ctx`" + ` | 1,000 | 900, of which 600 are thinking |
| paperless-ngx | ` + "`/api/chat`" + `, one body, with a schema | 3,000 | 600 |
| Frigate | ` + "`/api/generate`" + `, one body, with a picture | 1,000 | 500, of which 300 are thinking |

The delay is the slowest question's time to first token, minus the median on the idle engine, which includes a second model's load. Lower is better.
The benchmark fails if a node's delay exceeds 1 s, if a pause changes a response, or if the job takes more than 1.15 times its time with the engine alone,
plus one load for each question to a second model. The mock always finishes JSON without a grammar, and stops at once when it is cancelled. A real model may
[have to start over](../internal/schedule/README.md#pausing-background-jobs), and a real engine first ends its step of a prefill.`

// jobRun is the result of a job with one gateway. Its times are in seconds.
type jobRun struct {
	idle, busy []float64 // to the first token of each question, before and during the job
	total      float64   // of the job
	text       string    // of the job
}

// measureJobs returns the table of the section, or an error with the table if a row fails its gate.
func measureJobs(ctx context.Context) (string, error) {
	s, err := newStage()
	if err != nil {
		return "", err
	}
	defer s.close()

	alone, node := make([]jobRun, len(jobs)), make([]jobRun, len(jobs))
	var runs []func() error
	for i, j := range jobs {
		for name, run := range map[string]*jobRun{direct: &alone[i], ollamamax: &node[i]} {
			g, err := s.start(ctx, name, j.workload())
			if err != nil {
				return "", fmt.Errorf("start %s: %w", name, err)
			}
			runs = append(runs, func() error { return run.measure(ctx, g, j) })
		}
	}

	log.Print("background jobs: this takes about six minutes")
	errs := make([]error, len(runs))
	var running sync.WaitGroup
	for i, run := range runs {
		running.Go(func() { errs[i] = run() })
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		return "", err
	}
	return jobsTable(alone, node)
}

// measure asks questions of the idle engine, each after a request for the job's model, and then beside the job.
func (r *jobRun) measure(ctx context.Context, g *gateway, j job) error {
	random := rand.New(rand.NewPCG(1, 0))
	ask := func(prompt string) (reply, error) { return g.question(ctx, j.askedModel, prompt) }
	for range 3 {
		if err := g.waitUntilReady(ctx, jobModel); err != nil {
			return err
		}
		response, err := ask(words(random, questionTokens))
		if err != nil {
			return err
		}
		r.idle = append(r.idle, response.firstToken.Seconds())
	}
	if err := g.waitUntilReady(ctx, jobModel); err != nil {
		return err
	}

	jobEnded := make(chan struct{})
	var jobErr error
	go func() {
		defer close(jobEnded)
		began := time.Now()
		r.text, jobErr = j.run(ctx, g)
		r.total = time.Since(began).Seconds()
	}()
	err := r.askUntil(ask, random, jobEnded)
	return errors.Join(jobErr, err)
}

func (g *gateway) question(ctx context.Context, model, prompt string) (reply, error) {
	request := object{"model": model, "messages": []message{{"user", prompt}}, "think": false, "options": object{"num_predict": questionTokens}}
	return g.chat(ctx, http.DefaultClient, request)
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

func jobsTable(allAlone, allWithNode []jobRun) (string, error) {
	var table strings.Builder
	var errs []error
	table.WriteString("| Job | Slots | Questions ask | Delay with the engine alone, s | Through a node, s " +
		"| Job's time with the engine alone, s | Through a node ÷ alone |\n")
	table.WriteString("|---|---:|---|---:|---:|---:|---:|\n")
	for i, j := range jobs {
		alone, node := allAlone[i], allWithNode[i]
		log.Printf("%s: seconds to the first token of each question: %.2f", j.name, node.busy)
		asked, reloads := "the same model", 0.0
		if j.askedModel == secondModel {
			asked = "a second model"
			reloads = float64(len(node.busy)) * jobLoadTime.Seconds()
		}

		idle := median(alone.idle)
		delay := slices.Max(node.busy) - idle
		fmt.Fprintf(&table, "| %s | %d | %s | %.1f | %.2f | %.0f | %.2f |\n",
			j.name, j.slots, asked, slices.Max(alone.busy)-idle, delay, alone.total, node.total/alone.total)

		if node.text != alone.text {
			errs = append(errs, fmt.Errorf("%s: the pauses have changed a response", j.name))
		}
		if ratio := node.total / (alone.total + reloads); delay > longestDelay.Seconds() || ratio > largestRatio {
			errs = append(errs, fmt.Errorf("%s: got a delay of %.2f s and a ratio of %.3f, want at most %v and %v",
				j.name, delay, ratio, longestDelay, largestRatio))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return "", fmt.Errorf("%w\n%s", err, &table)
	}
	return table.String(), nil
}
