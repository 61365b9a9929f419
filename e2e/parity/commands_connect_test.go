package parity

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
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
