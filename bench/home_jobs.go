//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	homeLoadTime = 3 * time.Second
	// homeJobTime is about how long the requests of each job take together on an idle engine.
	homeJobTime = 200 * time.Second

	// The gates.
	longestDelay = time.Second
	largestRatio = 1.15
)

const homeJobsMethod = `Each job sends requests in the form that its program uses, with ` + "`X-Priority: low`" + `, one after the other for about 200 s. The
lengths are our own choice. The mock engine is the one above, and loads a model in 3 s. The questions come as above. They ask either
the job's model, which keeps its prompt cache, or a second one that evicts the job's model and its cache.

| Job | Request | Prompt tokens | Response tokens |
|---|---|---:|---|
| Karakeep | ` + "`/api/generate`" + `, streamed, with a schema and ` + "`num_ctx`" + ` | 1,500 | 300 |
| Home Assistant's AI task | ` + "`/api/chat`" + `, streamed, with a schema and ` + "`num_ctx`" + ` | 1,000 | 900, of which 600 are thinking |
| paperless-ngx | ` + "`/api/chat`" + `, one body, with a schema | 3,000 | 600 |
| Frigate | ` + "`/api/generate`" + `, one body, with a picture | 1,000 | 500, of which 300 are thinking |

A question's delay is the 95th percentile of its time to first token, minus the median on the idle engine, which includes the second
model's load. The job's reloads are one load for each question to the second model. The benchmark fails if the delay exceeds 1 s, if the job
takes more than 1.15 times its time without pausing plus its reloads, or if a pause changes a response or drops its ` + "`context`" + `.
The mock always finishes JSON without a grammar, and stops at once when it is cancelled. A real model may [have to start
over](../internal/schedule/README.md#pausing-background-jobs), and a real engine first ends its batch of a prefill.`

type object = map[string]any

// homeJob is the background job of a program that people run at home.
type homeJob struct {
	name, route, agent string
	fields             object // of each request, besides its model and its prompt

	promptTokens, responseTokens int
	thinkingTokens               int // of responseTokens
}

var (
	schema      = object{"$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "required": []string{"k0"}}
	fixedWindow = object{"num_ctx": 8192} // as the engine's own, so that a question reloads nothing

	homeJobs = []homeJob{
		{
			name: "Karakeep", route: "/api/generate", agent: "ollama-js/0.6.0", promptTokens: 1500, responseTokens: 300,
			fields: object{"stream": true, "format": schema, "options": fixedWindow, "think": false},
		},
		{
			name: "Home Assistant's AI task", route: "/api/chat", agent: "ollama-python/0.6.2", promptTokens: 1000, responseTokens: 900,
			thinkingTokens: 600, fields: object{"stream": true, "format": schema, "options": fixedWindow, "think": true},
		},
		{
			name: "paperless-ngx", route: "/api/chat", agent: "ollama-python/0.6.2", promptTokens: 3000, responseTokens: 600,
			fields: object{"stream": false, "format": schema, "think": false},
		},
		{
			name: "Frigate", route: "/api/generate", agent: "ollama-python/0.6.2", promptTokens: 1000, responseTokens: 500,
			thinkingTokens: 300, fields: object{"stream": false, "images": []string{"aGVsbG8="}},
		},
	}
)

const (
	jobModel    = "job"
	secondModel = "second"
)

// homeRow is a job beside questions for one model, with pauses and without.
type homeRow struct {
	job              homeJob
	askedModel       string
	paused, unpaused jobRun
}

// measureHomeJobs returns the table of the section, or an error with the table if a row fails its gate.
func measureHomeJobs(ctx context.Context) (string, error) {
	s, err := newStage()
	if err != nil {
		return "", err
	}
	defer s.close()

	var rows []*homeRow
	var runs []func() error
	for _, job := range homeJobs {
		for _, asked := range []string{jobModel, secondModel} {
			row := &homeRow{job: job, askedModel: asked}
			rows = append(rows, row)
			for name, run := range map[string]*jobRun{ollamamax: &row.paused, unpaused: &row.unpaused} {
				g, err := s.start(ctx, name, row.workload())
				if err != nil {
					return "", fmt.Errorf("start %s: %w", name, err)
				}
				runs = append(runs, func() error { return row.measure(ctx, g, run) })
			}
		}
	}

	log.Print("jobs of home programs: this takes about six minutes")
	errs := make([]error, len(runs))
	var running sync.WaitGroup
	for i, run := range runs {
		running.Go(func() { errs[i] = run() })
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		return "", err
	}
	return homeJobsTable(rows)
}

func (row *homeRow) workload() workload {
	j := row.job
	kept := "100000"
	if row.askedModel == secondModel { // an evicted model loses its prompt cache, which the mock would keep
		kept = "0"
	}
	engine := append(jobEngine(kept),
		"-model", jobModel+",thinking,vision,size=15000000000", "-model", secondModel+",size=15000000000",
		"-memory", "1", "-load-time", homeLoadTime.String(),
		"-length", fmt.Sprint(j.responseTokens), "-thoughts", fmt.Sprint(j.thinkingTokens),
		"-continues-json", "-marks-images", "-returns-context")
	return workload{name: j.name, engines: [][]string{engine}}
}

// measure asks questions of the idle engine, each after a request for the job's model, and then beside the job.
func (row *homeRow) measure(ctx context.Context, g *gateway, r *jobRun) error {
	random := rand.New(rand.NewPCG(1, 0))
	ask := func(prompt string) (reply, error) { return g.question(ctx, row.askedModel, prompt) }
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
		jobErr = row.job.run(ctx, g, r)
	}()
	err := r.askUntil(ask, random, jobEnded)
	return errors.Join(jobErr, err)
}

func (g *gateway) question(ctx context.Context, model, prompt string) (reply, error) {
	request := object{"model": model, "messages": []message{{"user", prompt}}, "think": false, "options": object{"num_predict": questionTokens}}
	return g.chat(ctx, http.DefaultClient, request, nil)
}

// run sends the job's requests.
func (j homeJob) run(ctx context.Context, g *gateway, r *jobRun) error {
	const prefillTime, tokenTime = time.Second / 900, 30 * time.Millisecond // as in jobEngine
	each := time.Duration(j.promptTokens)*prefillTime + time.Duration(j.responseTokens)*tokenTime
	random := rand.New(rand.NewPCG(2, 0))

	began := time.Now()
	for range int(homeJobTime / each) {
		text, err := j.send(ctx, g, words(random, j.promptTokens))
		if err != nil {
			return fmt.Errorf("%s: %w", j.name, err)
		}
		r.text += text
	}
	r.total = time.Since(began).Seconds()
	return nil
}

// send returns the thinking and the text of a response, and whether it has a context.
func (j homeJob) send(ctx context.Context, g *gateway, prompt string) (string, error) {
	request := object{"model": jobModel, "prompt": prompt}
	if j.route == "/api/chat" {
		request = object{"model": jobModel, "messages": []message{{"user", prompt}}}
	}
	maps.Copy(request, j.fields)
	body, _ := json.Marshal(request) // only strings and numbers
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+g.addr+j.route, bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	r.Header.Set("X-Priority", "low")
	r.Header.Set("User-Agent", j.agent)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	var thinking, text string
	for records := json.NewDecoder(response.Body); ; {
		var record struct {
			Thinking, Response, Error string
			Message                   struct{ Thinking, Content string }
			Context                   []int
			Done                      bool
		}
		if err := records.Decode(&record); err != nil || record.Error != "" {
			return "", fmt.Errorf("the response was interrupted: %s: %v %s", response.Status, err, record.Error)
		}
		thinking += record.Thinking + record.Message.Thinking
		text += record.Response + record.Message.Content
		if record.Done {
			_, err := io.Copy(io.Discard, response.Body)
			return fmt.Sprintln(thinking, strings.TrimSpace(text), len(record.Context) > 0), err
		}
	}
}

func homeJobsTable(rows []*homeRow) (string, error) {
	var table strings.Builder
	var errs []error
	table.WriteString("| Job | Questions ask | Questions | Delay, s | Delay without pausing, s | Job's time, s | Divided by its time without pausing " +
		"| Divided by that plus its reloads |\n")
	table.WriteString("|---|---|---:|---:|---:|---:|---:|---:|\n")
	for _, row := range rows {
		with, without := row.paused, row.unpaused
		log.Printf("%s, %s: seconds to the first token of each question: %.2f", row.job.name, row.askedModel, with.busy)
		asked, reloads := "the same model", 0.0
		if row.askedModel == secondModel {
			asked = "a second model"
			reloads = float64(len(with.busy)) * homeLoadTime.Seconds()
		}

		idle := median(slices.Concat(with.idle, without.idle))
		delay := percentile(with.busy, 95) - idle
		ratio := with.total / (without.total + reloads)
		fmt.Fprintf(&table, "| %s | %s | %d | %.2f | %.1f | %.1f | %.3f | %.3f |\n",
			row.job.name, asked, len(with.busy), delay, percentile(without.busy, 95)-idle, with.total, with.total/without.total, ratio)

		if with.text != without.text {
			errs = append(errs, fmt.Errorf("%s, %s: the pauses have changed a response", row.job.name, asked))
		}
		if delay > longestDelay.Seconds() || ratio > largestRatio {
			errs = append(errs, fmt.Errorf("%s, %s: got a delay of %.2f s and a ratio of %.3f, want at most %v and %v",
				row.job.name, asked, delay, ratio, longestDelay, largestRatio))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return "", fmt.Errorf("%w\n%s", err, &table)
	}
	return table.String(), nil
}
