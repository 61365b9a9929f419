package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/portproxy"
)

var errMistake = errors.New("line 3 has a mistake")

func TestThePortWorksFromTheLoginAndAfterAKill(t *testing.T) {
	onPC(t, func(p *pc) {
		p.startOllama(netx.MovedOllama)
		p.startParent(false)
		time.Sleep(time.Second)
		p.wantServer("before the node is up", "ollama")
		p.want("what Identify finds", portkeeper.Identify(p.t.Context(), p.user, netx.UsualOllama), portkeeper.StandIn)

		closedTime := p.watchPort()
		time.Sleep(5 * time.Second)
		p.wantServer("once the node is up", "node")

		read(p, &p.node).kill()
		time.Sleep(2 * closingTime)
		p.wantServer("after the kill", "ollama")
		time.Sleep(5 * time.Second)
		p.wantServer("after the restart", "node")
		if closed := closedTime(); closed > closingTime {
			p.t.Errorf("the port was closed for %v, want at most %v", closed, closingTime)
		}
	})
}

func TestTheHandBackCutsNoResponseAndLeavesNoClientOnTheBypass(t *testing.T) {
	onPC(t, func(p *pc) {
		p.login()
		read(p, &p.node).kill()
		time.Sleep(time.Second)

		keepsAlive := &http.Transport{DialContext: p.user.Dial}
		defer keepsAlive.CloseIdleConnections()
		urls := []string{"http://" + netx.UsualOllama, "http://" + portkeeper.AppClients}
		for _, url := range urls {
			p.want("who responds at "+url+" without a node", get(keepsAlive, url), "ollama")
		}
		stream := p.stream()

		time.Sleep(5 * time.Second)
		for _, url := range urls {
			p.want("who responds at "+url+" when the node is back", get(keepsAlive, url), "node")
		}
		p.want("who completes the stream", <-stream, "ollama")
	})
}

func TestAMistakeInTheConfigurationKeepsThePortAndHeals(t *testing.T) {
	onPC(t, func(p *pc) {
		p.login()
		p.want("Stop", stop(p.t.Context(), p.user), nil)
		p.change(func() {
			p.mistake = errMistake
			p.starts = nil
		})

		p.startParent(false)
		time.Sleep(time.Second)
		p.wantServer("after a login with the mistake", "ollama")
		time.Sleep(time.Hour)
		p.wantServer("an hour later", "ollama")
		p.wantLogged(errMistake.Error())

		var pauses []time.Duration
		starts := read(p, &p.starts)
		for i := range 7 {
			pauses = append(pauses, starts[i+1].Sub(starts[i])-startTime)
		}
		p.want("the first pauses", fmt.Sprint(pauses), "[1s 2s 4s 8s 16s 30s 30s]")

		p.change(func() { p.mistake = nil })
		time.Sleep(longestPause + 3*time.Second)
		p.wantServer("after the correction", "node")

		time.Sleep(stableTime)
		read(p, &p.node).kill()
		time.Sleep(firstPause + 3*time.Second)
		p.wantServer("soon after a later crash", "node")
	})
}

func TestTheParentLeavesThePortAloneUnlessItIsTakenFromAMovedOllama(t *testing.T) {
	t.Run("api.take_port was removed before the mistake", func(t *testing.T) {
		onPC(t, func(p *pc) {
			p.login()
			p.change(func() { p.address = "" })
			p.want("Restart", p.restart(), nil)
			p.wantServer("after the restart", "nobody")

			p.change(func() { p.mistake = errMistake })
			p.want("Restart", p.restart(), nil)
			time.Sleep(time.Minute)
			p.wantServer("with the mistake", "nobody")
		})
	})

	t.Run("Ollama loses its variable", func(t *testing.T) {
		onPC(t, func(p *pc) {
			p.startParent(false)
			time.Sleep(time.Second)
			p.change(func() { p.mistake = errMistake })
			read(p, &p.node).kill()
			time.Sleep(time.Minute)
			p.want("what listens before Ollama was seen", portkeeper.Identify(p.t.Context(), p.user, netx.UsualOllama), portkeeper.Nothing)

			moved := p.startOllama(netx.MovedOllama)
			time.Sleep(time.Second)
			p.want("what listens beside it", portkeeper.Identify(p.t.Context(), p.user, netx.UsualOllama), portkeeper.StandIn)

			moved.kill()
			p.startOllama(netx.UsualOllama)
			time.Sleep(70 * time.Second)
			p.want("what listens in the end", portkeeper.Identify(p.t.Context(), p.user, netx.UsualOllama), portkeeper.Ollama)
		})
	})
}

// "Expose Ollama to the network" moves the app's server to port 11434, but its window still follows OLLAMA_HOST.
func TestTheAppsClientsFollowAnOllamaThatIsBackOnItsPort(t *testing.T) {
	onPC(t, func(p *pc) {
		exposed := p.startOllama("0.0.0.0:11434")
		p.startParent(false)
		time.Sleep(time.Second)
		p.want("who responds before the node is up", p.get(portkeeper.AppClients, "/"), "ollama")
		time.Sleep(5 * time.Second)
		p.want("who responds once it is up", p.get(portkeeper.AppClients, "/"), "node")
		p.wantServer("beside the node", "ollama")

		p.change(func() { p.mistake = errMistake })
		read(p, &p.node).kill()
		time.Sleep(time.Second)
		p.want("who responds after a kill", p.get(portkeeper.AppClients, "/"), "ollama")

		exposed.kill()
		p.startOllama(netx.MovedOllama)
		time.Sleep(10 * time.Second)
		p.want("who responds when Ollama has moved again", p.get(portkeeper.AppClients, "/"), "ollama")
		p.wantServer("when Ollama has moved again", "ollama")
	})
}

func TestASecondParentEndsAndANewOneAdoptsTheNode(t *testing.T) {
	onPC(t, func(p *pc) {
		first := p.login()
		node := read(p, &p.node)
		second := p.startParent(false)
		time.Sleep(5 * time.Second)
		p.want("the second parent runs", second.isRunning(), false)
		p.want("Running", p.user.isHeld(parentLock), true)

		first.kill()
		p.want("Running without a parent", p.user.isHeld(parentLock), false)
		p.startParent(false)
		time.Sleep(time.Minute)
		p.want("the first node runs", node.isRunning(), true)
		p.want("the starts of a node", len(read(p, &p.starts)), 1)
		p.wantServer("beside the new parent", "node")

		node.kill()
		time.Sleep(2 * closingTime)
		p.wantServer("after the adopted node's end", "ollama")
		time.Sleep(5 * time.Second)
		p.wantServer("after its restart", "node")
	})
}

func TestStopFinishesTheResponsesOfWhateverRuns(t *testing.T) {
	for name, prepare := range map[string]func(p *pc, parent *program) (server string){
		"both": func(*pc, *program) string { return "node" },
		"only the node": func(_ *pc, parent *program) string {
			parent.kill()
			return "node"
		},
		"an adopted node": func(p *pc, parent *program) string {
			parent.kill()
			p.startParent(false)
			return "node"
		},
		"only the parent": func(p *pc, _ *program) string {
			p.change(func() { p.mistake = errMistake })
			read(p, &p.node).kill()
			return "ollama"
		},
		"a node without its lock yet": func(p *pc, _ *program) string {
			read(p, &p.node).kill()
			time.Sleep(startTime / 2)
			return "ollama"
		},
	} {
		t.Run(name, func(t *testing.T) {
			onPC(t, func(p *pc) {
				server := prepare(p, p.login())
				time.Sleep(firstPause)
				stream := p.stream()

				p.want("Stop", stop(p.t.Context(), p.user), nil)
				var running int
				for _, program := range read(p, &p.programs) {
					if program.isRunning() {
						running++
					}
				}
				p.want("the programs that run, with Ollama and the terminal", running, 2)
				p.want("who completes the stream", <-stream, server)
				p.want("a second Stop", stop(p.t.Context(), p.user), nil)
			})
		})
	}
}

func TestStopSaysWhatToDoAboutANodeThatHangs(t *testing.T) {
	onPC(t, func(p *pc) {
		_, _ = p.newProgram().acquire(p.t.Context(), nodeLock)
		ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
		defer cancel()
		p.want("the error names Task Manager", strings.Contains(fmt.Sprint(stop(ctx, p.user)), "Task Manager"), true)
	})
}

func TestRestartNeverClosesThePort(t *testing.T) {
	onPC(t, func(p *pc) {
		parent := p.login()
		node := read(p, &p.node)
		closedTime := p.watchPort()
		stream := p.stream()

		restarted := make(chan error)
		go func() { restarted <- p.restart() }()
		time.Sleep(streamTime / 2)
		p.wantServer("while the node drains", "ollama")
		bypassing := p.stream()

		p.want("Restart", <-restarted, nil)
		p.want("an old process runs", parent.isRunning() || node.isRunning(), false)
		p.want("who completes the first stream", <-stream, "node")
		p.want("who completes the second stream", <-bypassing, "ollama")
		time.Sleep(5 * time.Second)
		p.wantServer("in the end", "node")
		p.want("the time for which the port was closed", closedTime(), time.Duration(0))
	})
}

func TestAFailedRestartLeavesANodeRunning(t *testing.T) {
	t.Run("the new program does not run", func(t *testing.T) {
		onPC(t, func(p *pc) {
			parent := p.login()
			err := restart(p.t.Context(), p.user, func() error { return nil })
			p.want("Restart fails", err != nil, true)
			p.want("the old parent runs", parent.isRunning(), true)
		})
	})

	for _, after := range []time.Duration{startTime / 2, streamTime / 2} {
		t.Run(fmt.Sprint("its window is closed after ", after), func(t *testing.T) {
			onPC(t, func(p *pc) {
				parent := p.login()
				stream := p.stream()
				terminal := p.newProgram()
				time.AfterFunc(after, terminal.kill)
				_ = restart(terminal.alive, terminal, func() error {
					p.startParent(true)
					return nil
				})

				p.want("who completes the stream", <-stream, "node")
				time.Sleep(5 * time.Second)
				p.want("the old parent runs", parent.isRunning(), false)
				p.wantServer("in the end", "node")
			})
		})
	}
}

func TestTheParentGuardsThePortAsTheProxyDoes(t *testing.T) {
	onPC(t, func(p *pc) {
		p.address = "0.0.0.0:11434"
		ollama := p.startOllama(netx.MovedOllama)
		p.startParent(false)
		time.Sleep(time.Second)

		laptop := p.net.AddHost("laptop")
		post := func(from *memnet.Host, url, host string) string {
			request, _ := http.NewRequest(http.MethodPost, url, strings.NewReader("{}"))
			request.Host = host
			request.Header.Set("Origin", "http://"+host)
			response, err := (&http.Transport{DialContext: from.Dial}).RoundTrip(request)
			if err != nil {
				return err.Error()
			}
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			return fmt.Sprintf("%d bypass=%s %s %s", response.StatusCode, response.Header.Get(portproxy.BypassHeader),
				response.Header.Get("Seen"), body)
		}
		check := func(got, want string) {
			p.t.Helper()
			if !strings.HasPrefix(got, want) {
				p.t.Errorf("got %q, want it to begin with %q", got, want)
			}
		}

		check(post(laptop, "http://pc:11434/api/chat", "pc:11434"), "200 bypass=1 127.0.0.1:11433 http://127.0.0.1:11433")
		check(post(laptop, "http://pc:11434/api/codex/v1", "pc:11434"), "403")
		check(post(laptop, "http://pc:11434/api/pull", "ollamamax.local:11434"), "503")
		// On loopback, Ollama must see the Host and the Origin, so that it can refuse them.
		check(post(p.host, "http://[::1]:11433/api/chat", "a.example"), "200 bypass=1 a.example http://a.example")

		ollama.kill()
		time.Sleep(2 * closingTime)
		check(post(p.host, "http://127.0.0.1:11434/api/chat", "localhost"),
			`502 bypass=1  {"error":"neither Ollama nor OllamaMax responds on this machine: start Ollama`)
	})
}

func TestOnlyTheNodesOwnErrorIsQuoted(t *testing.T) {
	exit := new(exec.ExitError)
	for _, c := range []struct {
		exit         error
		output, want string
	}{
		{exit, "ollamamax: line 3:\n  has a mistake\n", "line 3:\n  has a mistake"},
		{exit, strings.Repeat("a library warns\n", maxOutput) + "ollamamax: the port is in use\n", "the port is in use"},
		{exit, "panic: a secret prompt\n", "it has crashed or was killed (<nil>)"},
		{nil, "", "another program has asked it to stop"},
		{errors.New("file not found"), "", "file not found: install OllamaMax again"},
	} {
		var output tail
		_, _ = output.Write([]byte(c.output))
		if got := endReason(c.exit, string(output)).Error(); got != c.want || len(output) > maxOutput {
			t.Errorf("got %q from %d bytes, want %q from at most %d", got, len(output), c.want, maxOutput)
		}
	}
}
