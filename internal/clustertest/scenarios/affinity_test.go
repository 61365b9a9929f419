package scenarios

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// converse has a conversation of five turns. It returns how many tokens an engine with a perfect cache must read.
func converse(t *testing.T, n *clustertest.Node, seed uint64) (tokens int64) {
	random := rand.New(rand.NewPCG(seed, 1))
	var history []map[string]string
	var written int64
	for turn := range 5 {
		time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
		question := fmt.Sprintf("conversation %d turn %d", seed, turn)
		for range 96 {
			question += fmt.Sprintf(" w%d", random.IntN(5000))
		}
		history = append(history, map[string]string{"role": "user", "content": question})
		messages, _ := json.Marshal(history) // strings always have a form in JSON
		r := n.Ask("POST", "/api/chat", fmt.Sprintf(`{"model":"m","messages":%s,"options":{"num_predict":8,"temperature":0}}`, messages))
		var response string
		var last gjson.Result
		for line := range strings.Lines(r.Body) {
			last = gjson.Parse(line)
			response += last.Get("message.content").Str
		}
		if r.Status != 200 || !last.Get("done").Bool() {
			t.Errorf("conversation %d: %v", seed, r)
		}
		tokens = last.Get("prompt_eval_count").Int() - written // all prompts are the beginning of the last
		written += last.Get("eval_count").Int()
		history = append(history, map[string]string{"role": "assistant", "content": response})
	}
	return tokens
}

func TestFollowUpTurnsReturnToTheirCache(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, slots(4), tokenGap(5*time.Millisecond), func(s *clustertest.Setup) {
			s.Engine.Prefill, s.Engine.Context = 2000, 16384
			s.Config.Schedule.Affinity = s.Config.Node.Name != "b"
		})
		c.Load("m", nodes...)
		// readAgain has six conversations at once, and returns which share of their text the engines have read more than once.
		readAgain := func(n *clustertest.Node, seed uint64) float64 {
			before := total(nodes...).PrefilledTokens
			var tokens atomic.Int64
			var conversing sync.WaitGroup
			for i := range uint64(6) {
				conversing.Go(func() { tokens.Add(converse(t, n, seed+i)) })
			}
			conversing.Wait()
			return float64(total(nodes...).PrefilledTokens-before)/float64(tokens.Load()) - 1
		}
		with, without := readAgain(nodes[0], 100), readAgain(nodes[1], 200)
		if with > 0.01 {
			t.Errorf("with affinity, %.0f %% of the text was read again", 100*with)
		}
		if without < 0.5 {
			t.Errorf("without affinity, only %.0f %% of the text was read again: this measures nothing", 100*without)
		}
	})
}
