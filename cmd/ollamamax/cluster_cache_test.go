package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestTheTimeLostWithoutTheCacheIsShownWhicheverNodeWasAsked(t *testing.T) {
	for _, route := range []string{"/api/chat", "/v1/chat/completions"} {
		t.Run(route, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				tr := newTranscript(t)
				slow := func(s *clustertest.Setup) {
					s.Engine.Prefill, s.Engine.Slots, s.Engine.LoadTime = 100, 1, time.Second
				}
				nodes := c.Start(2, slow, clustertest.Only("b", clustertest.Models("other")))
				a, b := nodes[0], nodes[1]
				messages := []map[string]string{{"role": "user", "content": strings.Repeat("word ", 2000)}}
				turn := func(entry *clustertest.Node, unloadFirst bool) {
					if unloadFirst {
						wantStatus(t, a.Generate("m", "x"), 200) // the fake engine keeps its last prompt even when it unloads
						wantStatus(t, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":0}`), 200)
					}
					time.Sleep(news)
					body, _ := json.Marshal(map[string]any{"model": "m", "messages": messages, "stream": true})
					wantStatus(t, entry.Ask("POST", route, string(body)), 200)
					messages = append(messages, map[string]string{"role": "assistant", "content": "Yes."},
						map[string]string{"role": "user", "content": fmt.Sprint("Question ", len(messages))})
					time.Sleep(20 * time.Second)
				}
				turn(a, false)
				turn(b, false)
				tr.run(b, "cache", 0)
				turn(b, true)
				tr.run(b, "cache", 0)
				tr.grep(b, "doctor", 0, "KV cache") // a few seconds are not worth a warning
				turn(a, true)
				again := a.Engine.Stats().PrefilledTokens * 2 / 3 / 100
				if got := b.Sees("a").CacheOff.Seconds; got < again*8/10 || got > again*11/10 {
					t.Errorf("%d s are reported, and %d s were lost", got, again)
				}
				tr.grep(b, "doctor", 0, "KV cache")
			})
		})
	}
}

func TestCacheOnIsNotAdvisedWhereItCannotWork(t *testing.T) {
	for name, option := range map[string]clustertest.Option{
		"disabled": func(s *clustertest.Setup) { s.Config.PromptCache.Enabled = false },
		"MLX": func(s *clustertest.Setup) {
			s.WrapEngine = func(engine http.Handler) http.Handler {
				mux := http.NewServeMux()
				mux.Handle("/", engine)
				mux.HandleFunc("/api/tags", func(w http.ResponseWriter, _ *http.Request) {
					fmt.Fprintf(w, `{"models":[{"name":"m:latest","digest":"%064d","details":{"runner":"mlx"}}]}`, 1)
				})
				return mux
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				if output := newTranscript(t).run(c.Start(1, option)[0], "cache", 0); strings.Contains(output, "cache on") {
					t.Error(output)
				}
			})
		})
	}
}
