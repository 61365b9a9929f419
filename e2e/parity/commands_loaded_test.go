package parity

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// forEver is the keep-alive of a pin.
const forEver = -time.Second

// keepAliveRequest is a request with a keep_alive. Without a prompt, it only loads the model.
type keepAliveRequest struct {
	at           string
	port         port
	name, prompt string
	keepAlive    time.Duration
}

func (k keepAliveRequest) String() string {
	return fmt.Sprintf("%s:%s: %s gets the prompt %q with keep_alive %v", k.at, k.port, k.name, k.prompt, k.keepAlive)
}

func (k keepAliveRequest) play(h *home) {
	c := sender{h.machine(k.at), k.port}

	// A node cannot notice a direct use of a model that is loaded already.
	isUnseen := k.port == enginePort && c.entry.runners[h.weightsOn(c.entry, k.name)] != nil && c.entry.replica(k.name).isManaged()
	if !h.canUse(c, k.name) || isUnseen {
		h.logf("   left out")
		return
	}

	h.allowShortening(c, k.name)
	body := object{"model": h.fullName(k.name), "prompt": k.prompt, "keep_alive": k.keepAlive.Seconds(), "stream": false}
	got := call(http.MethodPost, c.entry.endpoint(k.port).url+generateRoute, encode(body))
	if got.status != http.StatusOK {
		h.skipIfSpoiled()
		h.broke(otherEnding, "got %d %s, want a response", got.status, got.text)
		return
	}

	server := c.entry
	if name := got.header.Get("X-Ollamamax-Node"); name != "" {
		server = h.machine(name)
	}
	h.logf("   served by %s", server)

	here := c.entry.replica(k.name)
	if served := server.replica(k.name).digest; here.isOriginal && served != here.digest {
		h.broke(otherVersion, "%s has served %s, want %s", server, h.label(k.name, served), h.label(k.name, here.digest))
	}
	here.isUsed = here.digest != ""
	if k.port == enginePort {
		time.Sleep(listTime) // for the node to notice
	}

	// A shorter keep-alive reaches the machine's own Ollama, whichever node responds.
	own := h.weightsOn(c.entry, k.name)
	if r := c.entry.runners[own]; r != nil && k.port == takenPort && k.keepAlive >= 0 && k.keepAlive < time.Until(r.expiresAt) {
		h.expiries = append(h.expiries, expiry{machine: c.entry, weights: own, keepAlive: k.keepAlive})
	}

	weights := h.weightsOn(server, k.name)
	if server.runners[weights] == nil {
		server.runners[weights] = &usedRunner{}
	}
	if k.port == takenPort {
		c.entry.portUses = append(c.entry.portUses, portUse{server, weights})
	}
	r := server.runners[weights]
	h.expiries = append(h.expiries, expiry{server, weights, k.keepAlive, !c.shouldReach(server, r), c.isUnsureOf(server, r)})
	if !slices.Contains(r.users, c.entry) {
		r.users = append(r.users, c.entry)
	}

	// Port 11435 speaks for the cluster, so its client need not count as one of that machine's.
	r.isUnsure = r.isUnsure || k.port == clusterPort
}

// portUse is a request on port 11434 that a machine has served with some weights.
type portUse struct {
	server  *machine
	weights string
}

// canUse reports whether a client surely finds a model.
func (h *home) canUse(c sender, name string) bool {
	v := h.viewOf(c.entry, name)
	servers := v.holders(func(m *machine, r replica) bool {
		return c.entry.reaches(m) && (r.digest == v.named() || r.isManaged())
	})
	isElsewhere := c.port != enginePort && servers != nil && !h.isDeferred(name)
	return !c.entry.isOff && (c.entry.replica(name).digest != "" || isElsewhere)
}

// stopping is `ollama ps`, and then `ollama stop`. Without a name, it stops all that is shown, as before a game.
type stopping struct {
	at   string
	port port
	name string
}

func (s stopping) String() string {
	if s.name == "" {
		return fmt.Sprintf("%s:%s: ollama ps, and ollama stop for each model", s.at, s.port)
	}
	return fmt.Sprintf("%s:%s: ollama ps, and ollama stop %s", s.at, s.port, s.name)
}

func (s stopping) play(h *home) {
	c := sender{h.machine(s.at), s.port}
	if c.entry.isOff {
		return
	}

	var names []string
	var wrong []finding
	poll(commandTime, h.lastTry(func() bool {
		h.noteRunners()
		names = h.list(c.entry.endpoint(s.port), "ps")
		wrong = h.judgePs(c, names)
		return wrong == nil
	}))
	h.logf("   ps:    %q", names)
	h.findings = append(h.findings, wrong...)

	if s.name != "" {
		names = []string{s.name}
	}
	for _, name := range names {
		h.stop(c, h.shortName(name))
	}
}

// judgePs returns the rules that the names in `ollama ps` break.
func (h *home) judgePs(c sender, shown []string) (wrong []finding) {
	unexplained := slices.Clone(shown)
	for _, m := range h.engines() {
		for weights, r := range m.runners {
			name := h.fullName(r.name)
			hasUsed := c.port == takenPort && slices.Contains(c.entry.portUses, portUse{m, weights})
			if c.mayReach(m, r) || hasUsed {
				unexplained = slices.DeleteFunc(unexplained, func(other string) bool { return other == name })
			}

			if c.shouldReach(m, r) && !slices.Contains(shown, name) && !h.isExcusedFromPs(c, m, r) {
				wrong = append(wrong, finding{otherPs, fmt.Sprintf("got %q, want %s of %s among them", shown, r.name, m)})
			}
		}
	}

	if len(unexplained) > 0 {
		wrong = append(wrong, finding{otherPs, fmt.Sprintf("got %q, want them without %s", shown, strings.Join(unexplained, " and "))})
	}
	return wrong
}

func (h *home) isExcusedFromPs(c sender, m *machine, r *usedRunner) bool {
	if m == c.entry {
		return false
	}
	return h.excused(unsureOfUsers, c.isUnsureOf(m, r)) ||
		h.excused(unknownWithoutQuorum, h.isDeferred(r.name))
}

func (h *home) stop(c sender, name string) {
	h.allowShortening(c, name)
	ended := typeOllama(h.t.Context(), c.entry.endpoint(c.port), "stop", h.fullName(name))
	h.logf("   node:  %s", ended)

	// Ollama alone succeeds for each model that it has, loaded or not.
	mustSucceed := c.entry.replica(name).digest != ""
	isSure := mustSucceed
	for _, m := range h.engines() {
		weights := h.weightsOn(m, name)
		if r := m.runners[weights]; r != nil && c.shouldReach(m, r) && h.canUse(c, name) {
			h.expiries = append(h.expiries, expiry{machine: m, weights: weights, isUnsure: c.isUnsureOf(m, r)})
			mustSucceed = true
			isSure = isSure || !c.isUnsureOf(m, r)
		}
	}
	if mustSucceed && !ended.succeeded() && !h.excused(unsureOfUsers, !isSure) {
		h.broke(otherEnding, "`ollama stop %s` ended with %s, want status 0", name, ended)
	}
}

// noteKeepAlive notes the keep-alive of 0 that `ollama rm` and this test's `ollama run` send.
func (a *attempt) noteKeepAlive() {
	if a.verb != "rm" && a.verb != "run" {
		return
	}
	c := sender{a.entry, a.port}
	a.allowShortening(c, a.name)
	if a.verb == "rm" {
		return
	}

	// The command may pull its model first, and does not tell which node has responded.
	for _, m := range a.engines() {
		for weights, r := range m.runners {
			if weights == a.weights.Digest || weights == a.weightsOn(m, a.name) {
				r.mayShorten = c.mayReach(m, r)
				r.isUnsure = true
			}
		}
	}
}
