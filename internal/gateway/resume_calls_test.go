package gateway

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// callingRoutes has the fields with which each route declares a tool and asks for a stream with token counts.
var callingRoutes = map[string]string{
	"/api/chat":            `"tools":[{"type":"function","function":{"name":"f"}}]`,
	"/v1/chat/completions": `"tools":[{"type":"function","function":{"name":"f"}}],"stream":true,"stream_options":{"include_usage":true}`,
	"/v1/messages":         `"tools":[{"name":"f","input_schema":{"type":"object"}}],"stream":true`,
	"/v1/responses":        `"tools":[{"type":"function","name":"f","parameters":{}}],"stream":true`,
}

const (
	threeCalls = "CALL and CALL and CALL"
	// The fake model makes its first call after four records of text.
	afterFirstCall = 5
	afterLastCall  = 7
)

var callIDs = regexp.MustCompile(`call_[0-9a-f]{8}`)

// checkWhole requires that a stream has the text, the three calls and the counts of the undisturbed one.
func checkWhole(t *testing.T, path, got, want string) {
	t.Helper()
	form, _ := dialect.FormOf(path)
	callsOf := func(text string) dialect.Calls {
		tracker := dialect.NewTracker(form, false)
		for rest := []byte(text); form.Split(rest) > 0; rest = rest[form.Split(rest):] {
			tracker.Follow(rest[:form.Split(rest)])
		}
		return tracker.Calls()
	}
	ids := slices.Compact(slices.Sorted(slices.Values(callIDs.FindAllString(got, -1))))
	if len(ids) != 3 || !slices.Equal(callsOf(got), callsOf(want)) {
		t.Errorf("got the calls of\n%s\nwant the three of\n%s", got, want)
	}

	summary := func(s said) string { return fmt.Sprint(s.text, s.reason, s.ends, s.failures, s.prompt, s.output) }
	if got, want := summary(listen(t, path, got)), summary(listen(t, path, want)); got != want {
		t.Errorf("got the text, reason, ends, errors and counts %q, want %q", got, want)
	}
}

func TestEveryToolCallArrivesOnceWhereverTheStreamBreaks(t *testing.T) {
	for path, tools := range callingRoutes {
		for _, closes := range []bool{false, true} {
			t.Run(fmt.Sprint(path, ", closed template: ", closes), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := newSimulatedCluster(t, 2, nil, func(c *enginetest.Config) { c.Length, c.ClosesAssistant = 40, closes })
					body := bodyFor(path, "tools", threeCalls, tools)
					_, want := h.ask(t, path, body)

					for _, kind := range []enginetest.FaultKind{enginetest.FaultReset, enginetest.FaultError500, enginetest.FaultFreeze} {
						for after := afterFirstCall - 1; after <= afterLastCall; after++ {
							h.engines[0].SetFault(enginetest.Fault{Kind: kind, After: after})
							_, got := h.ask(t, path, body)
							checkWhole(t, path, got, want)
						}
					}
				})
			})
		}
	}
}

func TestAStreamThatBreaksAfterAToolCallFailsUnlessAModelEndsIt(t *testing.T) {
	for path, tools := range callingRoutes {
		for name, attempts := range map[string]int{"resuming is off": 0, "the other engine makes other calls": 3} {
			t.Run(path+", "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var last enginetest.Config
					h := newSimulatedCluster(t, 2, func(c *Config) { c.Resume.Attempts = attempts }, func(c *enginetest.Config) {
						last.Seed++
						c.Length, c.Seed = 40, last.Seed
					})
					h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: afterFirstCall})
					_, text := h.ask(t, path, bodyFor(path, "tools", threeCalls, tools))

					ids := slices.Compact(callIDs.FindAllString(text, -1))
					if got := listen(t, path, text); got.ends != 0 || len(ids) != 1 || !strings.Contains(text, "502 server error") {
						t.Errorf("got %s, want one call and then the error that agents retry", text)
					}
				})
			})
		}
	}
}

func TestEveryToolCallArrivesOnceWhenTheEntryNodeOfConnectDies(t *testing.T) {
	for path, tools := range callingRoutes {
		t.Run(path, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newSimulatedCluster(t, 2, nil, func(c *enginetest.Config) { c.Length = 40 })
				body := bodyFor(path, "tools", threeCalls, tools)
				_, want := h.ask(t, path, body)

				node := http.NewServeMux()
				h.gateway.Register(node)
				hasDied := false
				relay, err := NewRelay(t.Context(), slog.New(slog.DiscardHandler), oneEntry{func(r *http.Request) (*http.Response, error) {
					sent, _ := io.ReadAll(r.Body)
					w := do(node, r.Method, r.URL.Path, string(sent))
					if !hasDied {
						hasDied = true
						w.Body.Truncate(beforeSecondCall(w.Body.String()))
					}
					return w.Result(), nil
				}})
				if err != nil {
					t.Fatal(err)
				}
				checkWhole(t, path, do(relay, http.MethodPost, path, body).Body.String(), want)
			})
		})
	}
}

// beforeSecondCall returns a place in the first record of a stream's second tool call.
func beforeSecondCall(stream string) int {
	return strings.Index(stream, slices.Compact(callIDs.FindAllString(stream, -1))[1])
}
