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
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const (
	readingSpeed   = 120 // characters a second, about 20 words
	lineWidth      = 76  // characters in a line
	responseTokens = 400 // tokens in the response
	killAfter      = 40  // tokens before the first attempt to kill the node

	forwardTries       = 20 // attempts to get a request forwarded to another node
	forwardPause       = 500 * time.Millisecond
	resumePollInterval = 20 * time.Millisecond

	maxRecordBytes = 1 << 20 // for one line of a stream
	maxErrorBytes  = 1 << 10 // for the part of an error response that is shown

	ansiBoldYellow = "\x1b[1;33m"
	ansiReset      = "\x1b[0m"

	trainedQuestion = "What are three things to see on a first visit to Paris?"
	storyPrompt     = "Tell me a long story." // the full stop makes the tiny model "sentence" begin its story
)

// killDuringResponse kills the node that generates a response, and prints the response at reading speed. Small models generate faster than
// people read, so the node is killed after the first words, before the reader gets there.
func (d *demo) killDuringResponse(ctx context.Context) error {
	d.printf("\n%d nodes are ready.\n", d.nodes)
	if d.trained {
		d.printf("Each has the trained model SmolLM2 (135 million parameters). The prompt is:\n\n  %s\n", trainedQuestion)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// If anything hangs, the user still gets the running nodes. A slow response is not a hang, so each piece resets the timer.
	watchdog := time.AfterFunc(stepTimeout, func() { cancel(fmt.Errorf("nothing happened for %v", stepTimeout)) })
	defer watchdog.Stop()

	// If a response is complete before the kill, the next attempt kills sooner.
	for after := killAfter; after > 0; after /= 2 {
		stream, err := d.killGenerator(ctx, after)
		if err != nil {
			return err
		}
		if stream == nil {
			continue
		}
		defer stream.close()

		if err := d.printResponse(ctx, stream, func() { watchdog.Reset(stepTimeout) }); err != nil {
			return err
		}

		// keepRunning restarts the killed node.
		if err := stream.generator.waitForEngine(ctx); err != nil {
			return err
		}
		stream.generator.killedByDemo.Store(false)
		d.printf("%s has been restarted.\n", stream.generator.name)
		return nil
	}
	return errors.New("every response finished before its node could be killed")
}

// demoResponse is a streamed response.
type demoResponse struct {
	id        string
	entry     *demoNode // received the request
	generator *demoNode // began the response
	resumedBy string    // the node that continued after the generator was killed
	resumedAt int       // how many pieces came from the generator
	pieces    []string  // the text of each record that has been read so far
	records   *bufio.Scanner
	close     func()
}

// read appends the next piece to pieces. It returns io.EOF at the end of the response.
func (stream *demoResponse) read() error {
	for stream.records.Scan() {
		var r struct {
			Response string `json:"Response"`
			Thinking string `json:"Thinking"`
			Error    string `json:"Error"`
			Done     bool   `json:"Done"`
		}
		if err := json.Unmarshal(stream.records.Bytes(), &r); err != nil {
			return fmt.Errorf("read response: %w", err)
		}

		switch {
		case r.Error != "":
			return errors.New(r.Error)
		case r.Done:
			return io.EOF
		case r.Response+r.Thinking != "":
			stream.pieces = append(stream.pieces, plaintext.Escape(r.Thinking+r.Response))
			return nil
		}
	}
	return fmt.Errorf("read response: %w", errors.Join(stream.records.Err(), io.ErrUnexpectedEOF))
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

	stream := &demoResponse{id: id, entry: entry, records: bufio.NewScanner(resp.Body)}
	stream.records.Buffer(nil, maxRecordBytes)
	stream.close = func() {
		cancel()
		resp.Body.Close()
	}

	// A response that names none of the nodes is an error. Whatever can be read of it is enough for the message.
	name := resp.Header.Get("X-Ollamamax-Node")
	i := slices.IndexFunc(d.members, func(n *demoNode) bool { return n.name == name })
	if i < 0 {
		defer stream.close()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
		return nil, fmt.Errorf("%s returned status %d: %s", entry.name, resp.StatusCode, text)
	}
	stream.generator = d.members[i]
	return stream, nil
}

// askUntilForwarded asks the nodes in turn until the entry node forwards the prompt to another node. It pauses between tries, because nodes
// learn only after a second which of them have loaded the model.
func (d *demo) askUntilForwarded(ctx context.Context, model string, limit int) (*demoResponse, error) {
	for try := range forwardTries {
		entry := d.members[(try+1)%d.nodes]
		id := fmt.Sprintf("demo-%s-%d-%d", model, limit, time.Now().UnixNano())
		stream, err := d.ask(ctx, entry, model, limit, id)
		if err != nil || stream.generator != entry {
			return stream, err
		}
		stream.close()

		if !periodic.Sleep(ctx, forwardPause) {
			return nil, ctx.Err()
		}
	}
	return nil, errors.New("no node forwarded the request to another one")
}

// killGenerator asks for a response, and kills the node that generates it after the given number of pieces. It returns nil if the response
// was complete before the kill.
func (d *demo) killGenerator(ctx context.Context, after int) (*demoResponse, error) {
	stream, err := d.askUntilForwarded(ctx, modelName(d.models[0]), responseTokens)
	if err != nil {
		return nil, err
	}
	resumed := false
	defer func() {
		if !resumed {
			stream.close()
		}
	}()

	for len(stream.pieces) < after {
		err := stream.read()
		if err == io.EOF {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}

	stream.generator.killedByDemo.Store(true)
	if err := stream.generator.process.Load().Kill(); err != nil {
		return nil, fmt.Errorf("kill %s: %w", stream.generator.name, err)
	}

	request, err := waitForResume(ctx, stream.entry, stream.id)
	if err != nil {
		return nil, err
	}
	if request.Resumes == 0 {
		// The response was already complete. The killed node must be back before the next attempt.
		return nil, stream.generator.waitForEngine(ctx)
	}

	resumed = true
	stream.resumedBy = request.Node
	stream.resumedAt = int(request.Resumed)
	return stream, nil
}

// waitForResume waits until the entry node reports that another node continues the request, or that the request has ended.
func waitForResume(ctx context.Context, entry *demoNode, id string) (api.Request, error) {
	c, err := api.NewClient(entry.url(), "", clientTimeout)
	if err != nil {
		return api.Request{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for {
		var list api.Requests
		if err := c.Get(ctx, "/api/v1/requests?recent", &list); err != nil {
			return api.Request{}, err
		}
		for _, r := range list.Requests {
			ended := r.Took > 0
			if r.ID == id && (r.Resumes > 0 || ended) {
				return r, nil
			}
		}

		if !periodic.Sleep(ctx, resumePollInterval) {
			return api.Request{}, ctx.Err()
		}
	}
}

// printResponse prints a response at reading speed, with a mark where the next node continued. It calls progress for each piece.
// The nodes' log lines wait until it has finished, so that none looks like a part of the response.
func (d *demo) printResponse(ctx context.Context, stream *demoResponse, progress func()) error {
	d.printing.Lock()
	defer d.printing.Unlock()

	fmt.Fprint(d.out, "\nThe node that generates the response is killed mid-stream. The text is slowed down to reading speed:\n\n")
	stream.pieces[0] = strings.TrimPrefix(stream.pieces[0], " ")
	out := wordWrapper{out: d.out}

	for i := 0; ; i++ {
		if i == stream.resumedAt {
			mark := fmt.Sprintf(" ⟨%s died; %s takes over⟩", stream.generator.name, stream.resumedBy)
			out.print(mark, d.terminal)
		}

		// The first pieces were read before the kill. The others are read as they are needed.
		if i == len(stream.pieces) {
			err := stream.read()
			if err == io.EOF {
				const ending = "\n\n%s was killed (SIGKILL) mid-stream. %s resumed the response at the next word.\n"
				fmt.Fprintf(d.out, ending, stream.generator.name, stream.resumedBy)
				return nil
			}
			if err != nil {
				return err
			}
		}
		out.print(stream.pieces[i], false)
		progress()

		readingTime := time.Duration(len(stream.pieces[i])) * time.Second / readingSpeed
		if !periodic.Sleep(ctx, readingTime) {
			return ctx.Err()
		}
	}
}

// wordWrapper prints a text piece by piece, in lines of about lineWidth characters.
type wordWrapper struct {
	out    io.Writer
	column int
}

// print prints one piece, in color if highlight is set. A line breaks only before a piece that begins with a space.
func (w *wordWrapper) print(text string, highlight bool) {
	word, beginsWord := strings.CutPrefix(text, " ")
	if beginsWord && w.column+utf8.RuneCountInString(text) > lineWidth {
		fmt.Fprint(w.out, "\n")
		text = word
		w.column = 0
	}

	if highlight {
		fmt.Fprint(w.out, ansiBoldYellow, text, ansiReset)
	} else {
		fmt.Fprint(w.out, text)
	}

	w.column += utf8.RuneCountInString(text)
	if last := strings.LastIndexByte(text, '\n'); last >= 0 {
		w.column = utf8.RuneCountInString(text[last+1:])
	}
}

// killCommands returns instructions for killing a node by hand in the middle of a response, or "" if each node serves its prompts itself.
// It prefers the model "noise", whose responses last long enough to type the second command.
func (d *demo) killCommands(ctx context.Context) string {
	model := modelName(d.models[0])
	if slices.ContainsFunc(d.models, func(file string) bool { return modelName(file) == "noise" }) {
		model = "noise"
	}

	// The entry node must not generate the response, because its death would end the stream. Only the others have the label role=worker.
	entry := d.members[entryIndex]
	header := " -H 'X-Require-Label: role=worker'"

	// With two nodes, the label would keep the entry node from resuming the response. Instead, a short request loads the model on
	// the other node, which makes that one the likely choice.
	if d.nodes == 2 {
		stream, err := d.askUntilForwarded(ctx, model, 1)
		if err != nil {
			return ""
		}
		stream.close()
		entry = stream.entry
		header = ""
	}

	body := fmt.Sprintf(`{"model":%q,"prompt":%q,"options":{"num_predict":100000}}`, model, storyPrompt)
	return fmt.Sprintf(`
To try a failover yourself, start a long response. Then, in another terminal, kill the node that generates it:

  curl -sN %s/api/generate%s -d %s
  kill -9 $(cat %s/$(curl -s %s/api/v1/requests | sed 's/.*"node":"\([^"]*\).*/\1/')/pid)

`, entry.url(), header, cluster.Quote(runtime.GOOS, body), cluster.Quote(runtime.GOOS, d.dir), entry.url())
}
