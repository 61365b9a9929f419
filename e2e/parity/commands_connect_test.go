package parity

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"syscall"

	"github.com/tidwall/gjson"
)

// The guests are users whose laptops are no members. Each has an operator's API key, and runs `ollamamax connect` or uses ollamamax.local.
const ann, bob = "ann", "bob"

// anybody is the guest of a command that is sent to ollamamax.local on port 11434, which knows no API keys.
const anybody = "anybody"

// inviteGuests creates their API keys, and waits until every node knows them.
func (h *home) inviteGuests() {
	h.keys = map[string]string{}
	for _, guest := range []string{ann, bob} {
		created := h.machines[0].node.callAsAdmin(http.MethodPost, "/api/v1/keys", encode(object{"user": guest, "role": "operator"}))
		h.keys[guest] = gjson.Get(created.text, "key").Str

		for _, m := range h.machines {
			isKnown := func() bool {
				return call(http.MethodGet, m.node.url+"/api/v1/nodes", "", "Authorization", "Bearer "+h.keys[guest]).status == http.StatusOK
			}
			if created.status != http.StatusCreated || !eventually(isKnown) {
				h.t.Fatalf("%s does not accept the key of %s, whose creation got %d %s", m, guest, created.status, created.text)
			}
		}
	}
}

// connect runs `ollamamax connect` on a guest's laptop. No node is exposed, so it cannot fail over to another one than the entry node.
func (h *home) connect(guest string, entry *machine) *process {
	p := newProcess(h.t)
	env := append([]string{"OLLAMAMAX_TOKEN=" + h.keys[guest]}, noInternet...)
	p.start("/api/version", env, nodeProgram(), "connect", entry.node.url, "--listen", p.address(), "--data-dir", "data")

	if !strings.Contains(p.log(), "connected to "+entry.name+" only") {
		h.t.Fatalf("connect wrote %q, want it connected to %s only", p.log(), entry)
	}
	return p
}

// openClient chooses what the command talks to. The returned function ends that.
func (a *attempt) openClient() (end func()) {
	if a.guest == "" {
		a.client = a.entry.endpoint(a.port)
		return func() {}
	}

	if a.port == connectPort {
		a.client = a.connect(a.guest, a.entry)
		return func() { a.client.stop(syscall.SIGKILL) }
	}

	server := httptest.NewServer(asClusterName(a.entry.endpoint(a.port), a.keys[a.guest]))
	a.client = &process{t: a.t, folder: a.t.TempDir(), url: server.URL}
	return server.Close
}

// asClusterName takes the place of mDNS: the node gets each request as from a client that has resolved ollamamax.local to it.
func asClusterName(entry *process, key string) http.Handler {
	return &httputil.ReverseProxy{
		FlushInterval: -1,
		ErrorLog:      log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = entry.address()
			r.Out.Host = "ollamamax.local"
			if key != "" {
				r.Out.Header.Set("Authorization", "Bearer "+key)
			}
		},
	}
}

// typedName returns the model as the command names it. An rm has the ID only if that stands for the same replicas as the name.
func (a *attempt) typedName() string {
	if !a.byID || !a.isUnaddressed() || a.isDeferred(a.name) {
		return a.fullName(a.name)
	}

	digest := tags(a.client)[a.fullName(a.name)]
	isExact := digest != ""
	for _, m := range a.engines() {
		for name, held := range a.modelsOf(m) {
			isExact = isExact && (name == a.name) == (held == digest)
		}
	}
	if !isExact {
		a.logf("   played with the name")
		return a.fullName(a.name)
	}
	return digest[:12]
}

// dropPointlessConnect plays the command on port 11435 if the rules leave open whether the entry node has an original.
func (a *attempt) dropPointlessConnect() {
	here := a.here()
	if a.guest != "" && here.exists() && here.origin == undecided && here.creator == nil {
		a.logf("   played without connect")
		a.port = clusterPort
		a.guest = ""
	}
}

// isUnaddressed reports whether the user has not chosen the machine that the command enters.
func (a *attempt) isUnaddressed() bool { return a.guest != "" && len(a.machines) > 1 }

func (r *replica) isOriginal() bool {
	return r.exists() && (r.creator != nil || r.origin == machinesOwn)
}

func (r *replica) isCreatedBy(guest string) bool {
	return r.isOriginal() && guest != "" && r.guest == guest
}

// sparesEntry reports whether the entry node has an original that an rm, create or cp must leave alone.
func (a *attempt) sparesEntry() bool {
	return a.isUnaddressed() && a.here().isOriginal() && !a.here().isCreatedBy(a.guest)
}

// judgeRefusedCreation checks a create or cp under the name of such an original. It is not recorded, so nothing may change.
func (a *attempt) judgeRefusedCreation() {
	if a.has[a.name] != a.here().digest {
		a.broke(ownTouched, "%s on %s is %s, want %s", a.name, a.entry, a.label(a.name, a.has[a.name]), a.label(a.name, a.here().digest))
	}

	hasAdvice := a.ours.mentions(a.entry.name) && a.ours.mentions("ollama(max)?")
	if a.ours.succeeded() || !hasAdvice {
		a.broke(noAdvice, "got %s, want an error that names %s and a command", a.ours, a.entry)
	}
}

// releaseGuestsOriginals notes that a command may reach the originals that its guest has created on other machines. Only an rm must,
// and only if they are within reach and the name has no other version.
func (a *attempt) releaseGuestsOriginals() {
	for _, m := range a.machines {
		r := m.replica(a.name)
		if m == a.entry || !r.isCreatedBy(a.guest) {
			continue
		}

		hasNamesake := a.anyReplica(a.name, func(_ *machine, other *replica) bool { return other.digest != "" && other.digest != r.digest })
		isAtHand := a.hasQuorum(a.entry) && a.hasQuorum(m)
		if a.verb != "rm" || hasNamesake || !isAtHand {
			r.origin = undecided
		}
	}
}

// judgeKeptOriginal checks that a pull which has replaced the entry node's model has kept it under another tag, if it is an original
// that the registry does not have.
func (a *attempt) judgeKeptOriginal() {
	here := a.here()
	isWork := here.isOriginal() && a.registry.isCreated(a.name, here.digest)
	if a.base != "" || a.guest == "" || !isWork {
		return
	}

	first := a.fullName(a.name) + ":latest-original"
	tag := first
	for n := 2; !slices.Contains([]string{"", here.digest}, a.entry.kept[tag]); n++ {
		tag = fmt.Sprint(first, "-", n)
	}

	a.entry.kept[tag] = here.digest
	if a.has[tag] == here.digest && !strings.Contains(a.ours.output, tag) {
		a.broke(keptUnnamed, "got %s, want the tag %s in the output", a.ours, tag)
	}
}

// judgeKept returns the rules that a machine's kept originals break. A replica of one has a name that nothing explains.
func (h *home) judgeKept(m *machine, models map[string]string) (wrong []finding) {
	for tag, digest := range m.kept {
		if models[tag] != digest {
			wrong = append(wrong, finding{keptLost, fmt.Sprintf("%s on %s is %s, want %s", tag, m, h.label(tag, models[tag]), h.label(tag, digest))})
		}
	}
	return wrong
}
