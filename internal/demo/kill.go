package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const (
	showSpeed = 120 // characters a second, about 20 words
	showWidth = 76  // characters in a line
	showLimit = 400 // tokens in the response
	killAfter = 40  // tokens
	showTries = 20

	trainedQuestion = "What are three things to see on a first visit to Paris?"
	storyPrompt     = "Tell me a long story." // the full stop makes the tiny model "sentence" begin its story
)

// killDuringResponse kills the node that generates a response, and prints the response at reading speed. Small models generate faster than
// people read, so the node is killed after the first words, before the reader gets there.
func (d *demo) killDuringResponse(ctx context.Context) error {
	d.say("\n%d nodes are ready.\n", d.nodes)
	if d.trained {
		d.say("Each has the trained model SmolLM2 (135 million parameters). The prompt is:\n\n  %s\n", trainedQuestion)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// If anything hangs, the user still gets the running nodes. A slow response is not a hang, so each piece resets the timer.
	hangs := time.AfterFunc(demoStartLimit, func() { cancel(fmt.Errorf("nothing happened for %v", demoStartLimit)) })
	defer hangs.Stop()
	for after := killAfter; after > 0; after /= 2 {
		a, err := d.killGenerator(ctx, after)
		if err != nil {
			return err
		}
		if a == nil { // the response was complete before the kill: kill sooner
			continue
		}
		defer a.close()
		if err := d.print(ctx, a, func() { hangs.Reset(demoStartLimit) }); err != nil {
			return err
		}
		if err := a.generator.waitForEngine(ctx); err != nil {
			return err
		}
		a.generator.killedByDemo.Store(false)
		d.say("%s has been restarted.\n", a.generator.name)
		return nil
	}
	return errors.New("every response finished before its node could be killed")
}

// demoResponse is a streamed response.
type demoResponse struct {
	id        string
	entry     *demoNode // received the request
	generator *demoNode // began the response
	next      string    // the node that continued after the generator was killed
	seam      int       // how many pieces came from the generator
	pieces    []string  // read so far
	records   *bufio.Scanner
	close     func()
}

// read appends the next piece to pieces. It returns io.EOF at the end of the response.
func (a *demoResponse) read() error {
	for a.records.Scan() {
		var r struct {
			Response string `json:"Response"`
			Thinking string `json:"Thinking"`
			Error    string `json:"Error"`
			Done     bool   `json:"Done"`
		}
		if err := json.Unmarshal(a.records.Bytes(), &r); err != nil {
			return fmt.Errorf("read response: %w", err)
		}
		switch {
		case r.Error != "":
			return errors.New(r.Error)
		case r.Done:
			return io.EOF
		case r.Response+r.Thinking != "":
			a.pieces = append(a.pieces, plaintext.Escape(r.Thinking+r.Response))
			return nil
		}
	}
	return fmt.Errorf("read response: %w", errors.Join(a.records.Err(), io.ErrUnexpectedEOF))
}

// ask sends a prompt to a node. That node or another one generates the response.
func (d *demo) ask(ctx context.Context, entry *demoNode, model string, limit int, id string) (*demoResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	prompt := storyPrompt
	if d.trained {
		prompt = trainedQuestion
	}
	body := fmt.Sprintf(`{"model":%q,"prompt":%q,"options":{"num_predict":%d,"temperature":0}}`, model, prompt, limit)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, entry.url()+dialect.GenerateRoute, strings.NewReader(body))
	if err != nil {
		cancel()
		return nil, err
	}
	r.Header.Set("X-Request-Id", id)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		cancel()
		return nil, err
	}
	a := &demoResponse{id: id, entry: entry, records: bufio.NewScanner(resp.Body), close: func() { cancel(); resp.Body.Close() }}
	a.records.Buffer(nil, 1<<20)
	name := resp.Header.Get("X-Ollamamax-Node")
	i := slices.IndexFunc(d.members, func(n *demoNode) bool { return n.name == name })
	if i < 0 {
		defer a.close()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // a part is enough for the message
		return nil, fmt.Errorf("%s returned status %d: %s", entry.name, resp.StatusCode, text)
	}
	a.generator = d.members[i]
	return a, nil
}

// askIndirectly asks the nodes in turn until the entry node forwards the prompt to another node. It pauses between tries, because nodes
// learn only after a second which of them have loaded the model.
func (d *demo) askIndirectly(ctx context.Context, model string, limit int) (*demoResponse, error) {
	for try := range showTries {
		entry := d.members[(try+1)%d.nodes]
		a, err := d.ask(ctx, entry, model, limit, fmt.Sprintf("demo-%s-%d-%d", model, limit, time.Now().UnixNano()))
		if err != nil || a.generator != entry {
			return a, err
		}
		a.close()
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(500 * time.Millisecond):
		}
	}
	return nil, errors.New("no node forwarded the request to another one")
}

// killGenerator asks for a response, and kills the node that generates it after the given number of pieces. It returns nil if the response
// was complete before the kill.
func (d *demo) killGenerator(ctx context.Context, after int) (_ *demoResponse, err error) {
	a, err := d.askIndirectly(ctx, modelName(d.models[0]), showLimit)
	if err != nil {
		return nil, err
	}
	resumed := false
	defer func() {
		if !resumed {
			a.close()
		}
	}()
	for len(a.pieces) < after {
		if err := a.read(); err == io.EOF {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
	}
	a.generator.killedByDemo.Store(true)
	if err := a.generator.process.Load().Kill(); err != nil {
		return nil, fmt.Errorf("kill %s: %w", a.generator.name, err)
	}
	r, err := waitForResume(ctx, a.entry, a.id)
	if err != nil {
		return nil, err
	}
	if r.Resumes == 0 { // the response was complete
		return nil, a.generator.waitForEngine(ctx)
	}
	resumed, a.next, a.seam = true, r.Node, int(r.Resumed)
	return a, nil
}

// waitForResume waits until the entry node reports that another node continues the request, or that the request has ended.
func waitForResume(ctx context.Context, entry *demoNode, id string) (api.Request, error) {
	c, err := api.NewClient(entry.url(), "", clientTimeout)
	if err != nil {
		return api.Request{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, demoStartLimit)
	defer cancel()
	for {
		var list api.Requests
		if err := c.Get(ctx, "/api/v1/requests?recent", &list); err != nil {
			return api.Request{}, err
		}
		for _, r := range list.Requests {
			if r.ID == id && (r.Resumes > 0 || r.Took > 0) {
				return r, nil
			}
		}
		select {
		case <-ctx.Done():
			return api.Request{}, ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// print prints a response at reading speed, with a mark where the next node continued. It calls progress for each piece.
// The nodes' log lines wait until it has finished, so that none looks like a part of the response.
func (d *demo) print(ctx context.Context, a *demoResponse, progress func()) error {
	d.printing.Lock()
	defer d.printing.Unlock()
	fmt.Fprint(d.out, "\nThe node that generates the response is killed mid-stream. The text is slowed down to reading speed:\n\n")
	a.pieces[0] = strings.TrimPrefix(a.pieces[0], " ")
	column := 0
	put := func(text, before, after string) {
		if rest, begins := strings.CutPrefix(text, " "); begins && column+utf8.RuneCountInString(text) > showWidth {
			fmt.Fprint(d.out, "\n")
			text, column = rest, 0
		}
		fmt.Fprint(d.out, before, text, after)
		column += utf8.RuneCountInString(text)
		if last := strings.LastIndexByte(text, '\n'); last >= 0 {
			column = utf8.RuneCountInString(text[last+1:])
		}
	}
	for i := 0; ; i++ {
		if i == a.seam {
			before, after := "", ""
			if d.terminal {
				before, after = "\x1b[1;33m", "\x1b[0m"
			}
			put(fmt.Sprintf(" ⟨%s died; %s takes over⟩", a.generator.name, a.next), before, after)
		}
		if i == len(a.pieces) {
			if err := a.read(); err == io.EOF {
				const ending = "\n\n%s was killed (SIGKILL) mid-stream. %s resumed the response at the next word.\n"
				fmt.Fprintf(d.out, ending, a.generator.name, a.next)
				return nil
			} else if err != nil {
				return err
			}
		}
		put(a.pieces[i], "", "")
		progress()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Duration(len(a.pieces[i])) * time.Second / showSpeed):
		}
	}
}

// killCommands returns instructions for killing a node by hand in the middle of a response, or "" if each node serves its prompts itself.
// It prefers the model "noise", whose responses last long enough to type the second command.
func (d *demo) killCommands(ctx context.Context) string {
	model := modelName(d.models[0])
	if slices.ContainsFunc(d.models, func(file string) bool { return modelName(file) == "noise" }) {
		model = "noise"
	}
	// The label keeps the response off the entry node, whose death would end the stream.
	entry := d.members[entryIndex]
	header := " -H 'X-Require-Label: role=worker'"
	if d.nodes == 2 { // the entry node must resume the response, so the other one can only be made the likely choice
		a, err := d.askIndirectly(ctx, model, 1) // the generator has now loaded the model
		if err != nil {
			return ""
		}
		a.close()
		entry = a.entry
		header = ""
	}
	body := fmt.Sprintf(`{"model":%q,"prompt":%q,"options":{"num_predict":100000}}`, model, storyPrompt)
	return fmt.Sprintf(`
To try a failover yourself, start a long response. Then, in another terminal, kill the node that generates it:

  curl -sN %s/api/generate%s -d %s
  kill -9 $(cat %s/$(curl -s %s/api/v1/requests | sed 's/.*"node":"\([^"]*\).*/\1/')/pid)

`, entry.url(), header, cluster.Quote(runtime.GOOS, body), cluster.Quote(runtime.GOOS, d.dir), entry.url())
}
