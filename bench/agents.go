//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// The work of a coding agent. Engines and pauses are five times as fast as real ones.
const (
	agentTurns    = 15
	systemTokens  = 12_000
	betweenAgents = 2 * time.Second
)

// agentsMethod describes this workload in the report.
const agentsMethod = `Six agents share a system prompt of 12,000 tokens and take 15 turns each. In every turn, an agent adds 200 to 2,800 tokens,
receives 200, and pauses for 0.1 to 0.9 s.

Two [engines](#the-mock-engines) have four slots, and the third has one. They process prompts at 15,000, 4,500 and 2,000
tokens/s, and generate about 500, 170 and 250 tokens/s for one stream, five times our estimate for real machines.
ollama-herd tells sessions apart by IP address, so each agent reaches it from its own. [Mock engines are unfair to it](#load-balancing) here too.`

var agentEngines = [][]string{
	batching("-length", "200", "-prefill", "15000", "-token-gap", "2ms"),
	batching("-length", "200", "-prefill", "4500", "-token-gap", "6ms"),
	oneSlot("-length", "200", "-prefill", "2000", "-token-gap", "4ms"),
}

type message struct {
	Role    string `json:"role"`
	Content string `json:"content"`
}

// converse lets each client hold one conversation. All gateways get the same conversations in a round, and other ones in the next.
func (w workload) converse(ctx context.Context, g *gateway, round int) (figures, error) {
	system := words(rand.New(rand.NewPCG(uint64(round), 0)), systemTokens)
	turns, errs := make([][]float64, w.clients), make([]error, w.clients)
	var running sync.WaitGroup
	for i := range w.clients {
		running.Go(func() {
			time.Sleep(time.Duration(i) * betweenAgents)
			client := g.agentClient(i)
			defer client.CloseIdleConnections()
			turns[i], errs[i] = agent(ctx, g, client, system, rand.New(rand.NewPCG(uint64(round), uint64(i+1))))
		})
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		return figures{}, err
	}
	all := slices.Concat(turns...)
	f := figures{longest: slices.Max(all)}
	for _, seconds := range all {
		f.mean += seconds / float64(len(all))
	}
	return f, nil
}

// agentClient returns the client of the i-th agent. For ollama-herd, each has its own address.
func (g *gateway) agentClient(i int) *http.Client {
	var dialer net.Dialer
	if g.name == herd {
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(i+1))}
	}
	return &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext}}
}

// agent holds a conversation, and returns the seconds of each turn.
func agent(ctx context.Context, g *gateway, client *http.Client, system string, random *rand.Rand) (turns []float64, err error) {
	messages := []message{{"system", system}}
	for range agentTurns {
		messages = append(messages, message{"user", words(random, 200+random.IntN(2600))})
		began := time.Now()
		response, err := g.chat(ctx, client, map[string]any{"model": "m", "messages": messages})
		if err != nil {
			return nil, err
		}
		turns = append(turns, time.Since(began).Seconds())
		messages = append(messages, message{"assistant", response.text})
		time.Sleep(time.Duration(100+random.IntN(800)) * time.Millisecond) // a tool runs
	}
	return turns, nil
}

// reply is a streamed response.
type reply struct {
	text       string
	firstToken time.Duration
}

// chat sends a request to /api/chat, and reads the stream to its end.
func (g *gateway) chat(ctx context.Context, client *http.Client, request map[string]any) (reply, error) {
	body, _ := json.Marshal(request) // only strings and numbers
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+g.addr+"/api/chat", bytes.NewReader(body))
	if err != nil {
		return reply{}, err
	}
	began := time.Now()
	response, err := client.Do(r)
	if err != nil {
		return reply{}, err
	}
	defer response.Body.Close()
	var text strings.Builder
	var firstToken time.Duration
	for records := json.NewDecoder(response.Body); ; {
		var record struct {
			Message message
			Done    bool
			Error   string
		}
		if err := records.Decode(&record); err != nil || record.Error != "" {
			return reply{}, fmt.Errorf("the response was interrupted: %s: %v %s", response.Status, err, record.Error)
		}
		if text.Len() == 0 {
			firstToken = time.Since(began)
		}
		text.WriteString(record.Message.Content)
		if record.Done {
			_, err := io.Copy(io.Discard, response.Body)
			return reply{text.String(), firstToken}, err
		}
	}
}

// words returns a random text that the fake engine counts as so many tokens, of four bytes each.
func words(random *rand.Rand, tokens int) string {
	text := bytes.Repeat([]byte(" "), 4*tokens)
	for i := range text {
		if i%4 != 0 {
			text[i] = 'a' + byte(random.IntN(26))
		}
	}
	return string(text)
}
