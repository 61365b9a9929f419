package parity

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// expirySlack is how far apart two expiries may be and still count as one. The keep-alives that are drawn differ by much more.
const expirySlack = 2 * time.Minute

// usedRunner is a loaded model as it was at the last rest, and who has used it since its load.
type usedRunner struct {
	runner
	users    []*machine // whose clients have used it
	isUnsure bool       // its node may count further users, or may have forgotten them

	mayShorten bool // the current step reaches it
}

func (r *usedRunner) isOnlyUsedBy(m *machine) bool {
	return !slices.ContainsFunc(r.users, func(user *machine) bool { return user != m })
}

// mayReach reports whether a client's ps, stop or shorter keep-alive may concern a runner on a machine.
func (c sender) mayReach(m *machine, r *usedRunner) bool {
	switch c.port {
	case enginePort:
		return m == c.entry
	case takenPort:
		return m == c.entry || r.isOnlyUsedBy(c.entry)
	default:
		return true
	}
}

func (c sender) shouldReach(m *machine, r *usedRunner) bool {
	return c.mayReach(m, r) && c.entry.reaches(m)
}

// isUnsureOf is the condition of unsureOfUsers.
func (c sender) isUnsureOf(m *machine, r *usedRunner) bool {
	return m != c.entry && c.port != clusterPort && r.isUnsure
}

// sender is a client on a machine.
type sender struct {
	entry *machine
	port  port
}

// expiry is what the current step demands of the runner of some weights. A keep-alive of 0 stands for no runner.
type expiry struct {
	machine     *machine
	weights     string
	keepAlive   time.Duration
	mayBeLonger bool
	isUnsure    bool // see sender.isUnsureOf
}

func (e expiry) isMetBy(r runner) bool {
	switch {
	case e.keepAlive < 0:
		return r.isPinned()
	case e.keepAlive == 0:
		return r.name == "" || e.mayBeLonger
	default:
		want := time.Now().Add(e.keepAlive)
		return r.expiresAt.After(want.Add(-expirySlack)) && (e.mayBeLonger || r.expiresAt.Before(want.Add(expirySlack)))
	}
}

// runnersOf returns what a machine's Ollama has loaded. Models with the same weights share a runner, so their digest is the key.
func (h *home) runnersOf(m *machine) map[string]runner {
	loaded := map[string]runner{}
	for _, model := range m.engine.list("/api/ps") {
		name := h.shortName(strings.TrimSuffix(model.Get("name").Str, ":latest"))
		r := runner{name, model.Get("digest").Str, int(model.Get("context_length").Int()), model.Get("expires_at").Time()}
		loaded[h.alone.weights[r.digest].Digest] = r
	}
	return loaded
}

// weightsOn returns the key of the runner that a name has on a machine.
func (h *home) weightsOn(m *machine, name string) string {
	return h.alone.weights[m.replica(name).digest].Digest
}

// allowShortening notes that the current step sends a keep-alive for a name.
func (h *home) allowShortening(c sender, name string) {
	for _, m := range h.engines() {
		for weights, r := range m.runners {
			isMeant := weights == h.weightsOn(m, name) || r.name == name
			if isMeant && c.mayReach(m, r) {
				r.mayShorten = true
			}
		}
	}
}

// judgeRunners returns the rules that the loaded models break. A machine's Ollama alone gets no command that is typed elsewhere, so it
// keeps its runners. There are only three weights, and Ollama keeps three runners, so nothing is ever evicted.
func (h *home) judgeRunners() (wrong []finding) {
	for _, m := range h.machinesWith(func(m *machine) bool { return len(m.runners) > 0 }) {
		loaded := h.runnersOf(m)
		for weights, was := range m.runners {
			now := loaded[weights]
			isShorter := !now.isPinned() && now.expiresAt.Before(was.expiresAt.Add(-expirySlack))
			mustStay := len(was.users) > 0 && !was.mayShorten && time.Until(was.expiresAt) > homePatience
			if mustStay && isShorter {
				detail := fmt.Sprintf("%s has %s, want %s, which the clients of %s use", m, describeRunner(now), was.runner, was.users)
				wrong = append(wrong, finding{pinShortened, detail})
			}
		}
	}

	for _, e := range h.expiries {
		now := h.runnersOf(e.machine)[e.weights]
		orLonger := expiry{keepAlive: e.keepAlive, mayBeLonger: true}
		if !e.isMetBy(now) && !h.excused(unsureOfUsers, e.isUnsure && orLonger.isMetBy(now)) {
			detail := fmt.Sprintf("%s has %s, want a keep-alive of %v", e.machine, describeRunner(now), e.keepAlive)
			wrong = append(wrong, finding{otherExpiry, detail})
		}
	}
	return wrong
}

func describeRunner(r runner) string {
	if r.name == "" {
		return "no such runner"
	}
	return r.String()
}

// noteRunners notes what is loaded at rest.
func (h *home) noteRunners() {
	h.expiries = nil
	for _, m := range h.engines() {
		before := m.runners
		m.runners = map[string]*usedRunner{}
		for weights, now := range h.runnersOf(m) {
			r := before[weights]
			if r == nil {
				r = &usedRunner{isUnsure: true} // the cluster has loaded it by itself
			}

			r.runner = now
			r.mayShorten = false
			r.isUnsure = r.isUnsure || m.isOff
			m.runners[weights] = r
		}
	}
}

func (h *home) logRunners() {
	for _, m := range h.engines() {
		for _, r := range m.runners {
			h.logf("   loaded on %s: %s, used by %s", m, r.runner, r.users)
		}
	}
}
