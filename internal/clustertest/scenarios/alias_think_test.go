package scenarios

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// thinkPrompts has a prompt for each route that can control thinking, and the field with which a client asks for thinking there.
var thinkPrompts = map[string]struct{ prompt, asksToThink string }{
	"/api/generate":        {`"prompt":"hello"`, `"think":true`},
	"/api/chat":            {helloMessages, `"think":true`},
	"/v1/chat/completions": {helloMessages, `"reasoning_effort":"high"`},
	"/v1/responses":        {`"input":"hello"`, `"reasoning":{"effort":"high"}`},
	"/v1/messages":         {helloMessages + `,"max_tokens":500`, `"thinking":{"type":"enabled"}`},
}

const helloMessages = `"messages":[{"role":"user","content":"hello"}]`

func thinkBody(model string, fields ...string) string {
	return fmt.Sprintf(`{"model":%q,"stream":true,%s}`, model, strings.Join(fields, ","))
}

// thinkingAndText returns the two parts of a streamed response, which must be complete.
func thinkingAndText(t *testing.T, path, stream string) (thinking, text string) {
	t.Helper()
	form, _ := dialect.FormOf(path)
	tracker := dialect.NewTracker(form, false)
	for rest := []byte(stream); form.Split(rest) > 0; rest = rest[form.Split(rest):] {
		e := tracker.Follow(rest[:form.Split(rest)])
		thinking += dialect.Unescape(e.Thinking)
		text += dialect.Unescape(e.Text)
	}
	if text == "" || !tracker.Finished() {
		t.Errorf("%s: got %s, want a complete response", path, stream)
	}
	return thinking, text
}

// withThinkingAliases adds aliases of the model "thinks", which can think, and of "m", which cannot.
func withThinkingAliases(s *clustertest.Setup) {
	s.Engine.Models = []enginetest.Model{{Name: "m"}, {Name: "thinks", Thinking: true}}
	s.Config.Schedule.Aliases = map[string][]string{"quiet": {"thinks"}, "plain": {"thinks"}, "deep": {"big", "m"}}
	s.Config.Schedule.Think = map[string]dialect.Think{"quiet": dialect.ThinkOff, "deep": "high"}
}

func TestAnAliasSetsTheDefaultForThinkingInEveryAPIFormat(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		hasBig := func(s *clustertest.Setup) { s.Engine.Models = []enginetest.Model{{Name: "big", Thinking: true}} }
		nodes := c.Start(2, withThinkingAliases, clustertest.Only("b", hasBig))
		check := func(name, model string, asksToThink, want bool) {
			t.Helper()
			for path, p := range thinkPrompts {
				body := thinkBody(model, p.prompt)
				if asksToThink {
					body = thinkBody(model, p.prompt, p.asksToThink)
				}
				thinking, _ := thinkingAndText(t, path, nodes[0].Ask("POST", path, body).Body)
				if got := thinking != ""; got != want {
					t.Errorf("%s, %s: got thinking %v, want %v", name, path, got, want)
				}
			}
		}

		check("the default is off", "quiet:latest", false, false)
		check("the client's value wins", "quiet", true, true)
		check("another alias has no default", "plain", false, true)
		check("the model itself has no default", "thinks", false, true)
		check("the first model can think", "deep", false, true)
		nodes[1].Kill()
		check("the next model would refuse a level", "deep", false, false)
	})
}

func TestADefaultForThinkingIsLeftOutForAnEngineThatWouldRefuseIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		thinksHard := func(s *clustertest.Setup) { s.Config.Schedule.Think["plain"] = "high" }
		cannotThink := func(s *clustertest.Setup) {
			s.Engine.Kind = enginetest.KindHosted
			s.Engine.Models = []enginetest.Model{{Name: "thinks"}}
			s.Config.Node.Labels = map[string]string{"version": "other"}
		}
		nodes := c.Start(2, withThinkingAliases, thinksHard, clustertest.Only("b", cannotThink))

		body := thinkBody("plain", helloMessages)
		servedBy(t, "b", nodes[1].Ask("POST", "/v1/chat/completions", body, "X-Require-Label", "version=other"))
	})
}

func TestAnAliasKeepsThinkingOffAfterAFailover(t *testing.T) {
	for path, p := range thinkPrompts {
		for name, lost := range map[string]func(*clustertest.Node){
			"an engine is lost": (*clustertest.Node).StopEngine,
			"a node is lost":    (*clustertest.Node).Kill,
		} {
			t.Run(path[1:]+"/"+name, func(t *testing.T) {
				withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
					defer l.connect()()
					body := thinkBody("quiet", p.prompt)
					_, want := thinkingAndText(t, path, l.ask(path, body).Body)

					// The node that has served the first request has the model loaded, so it serves this one too.
					a := c.Node("a")
					time.AfterFunc(time.Second, func() {
						if got := a.Engine.Stats().InFlight; got != 1 {
							t.Errorf("got %d requests on the engine that is lost, want 1", got)
						}
						lost(a)
					})
					thinking, got := thinkingAndText(t, path, l.ask(path, body).Body)
					if thinking != "" || got != want {
						t.Errorf("got the thinking %q and the text\n%s\nwant no thinking and\n%s", thinking, got, want)
					}
				}, withThinkingAliases)
			})
		}
	}
}

func TestADefaultForThinkingEndsWithItsAlias(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, withThinkingAliases)
		for _, step := range []struct {
			name, change string
			status       int
			thinks       bool
		}{
			{"a new alias", `"schedule.aliases.voice","value":"thinks"`, http.StatusOK, true},
			{"a wrong value", `"schedule.think.voice","value":"maybe"`, http.StatusBadRequest, true},
			{"a default for no alias", `"schedule.think.vioce","value":"false"`, http.StatusBadRequest, true},
			{"a default", `"schedule.think.Voice:latest","value":"false"`, http.StatusOK, false},
			{"other models", `"schedule.aliases.voice","value":"huge,thinks"`, http.StatusOK, false},
			{"the alias is removed", `"schedule.aliases.voice","unset":true`, http.StatusOK, false},
			{"a new alias of that name", `"schedule.aliases.voice","value":"thinks"`, http.StatusOK, true},
		} {
			expect(t, step.status, nodes[0].Ask("PATCH", "/api/v1/cluster/config", `{"name":`+step.change+`}`))
			response := nodes[1].Ask("POST", "/api/chat", thinkBody("voice", helloMessages))
			if got := strings.Contains(response.Body, `"thinking"`); got != step.thinks {
				t.Errorf("%s: got thinking %v, want %v", step.name, got, step.thinks)
			}
		}
	})
}
