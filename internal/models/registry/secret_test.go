package registry_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registry"
)

func serve(r *registry.Registry, url, origin string) *httptest.ResponseRecorder {
	req, w := httptest.NewRequest(http.MethodGet, url, nil), httptest.NewRecorder()
	if origin != "" {
		req.Header.Set("Origin", origin)
	}
	r.ServeHTTP(w, req)
	return w
}

func TestOnlyRequestsWithTheSecretAreServed(t *testing.T) {
	s, secret := newSource(data(10)), manifest.NewSecret()
	r := registry.New(registry.Default(), registry.Deps{Log: slog.New(slog.DiscardHandler), Source: s, Secret: secret})
	at := func(namespace string) string {
		return "http://" + host + "/v2/" + namespace + "/" + s.model() + "/manifests/omx"
	}
	for what, c := range map[string]struct {
		url, origin string
		want        int
	}{
		"the secret":          {at("omx-" + secret), "", 200},
		"no secret":           {at("omx"), "", 403},
		"another secret":      {at("omx-" + manifest.NewSecret()), "", 403},
		"a part of it":        {at("omx-" + secret[:31]), "", 403},
		"the registry's root": {"http://" + host + "/v2/", "", 403},
		"a web page":          {at("omx-" + secret), "http://page.example", 403},
	} {
		if w := serve(r, c.url, c.origin); w.Code != c.want || strings.Contains(w.Body.String(), secret) {
			t.Errorf("%s: %d %s", what, w.Code, w.Body)
		}
	}
	arrived := r.Probe(host, func(name manifest.Name) {
		if w := serve(r, at(name.Namespace), ""); w.Code != 403 || strings.Contains(name.String(), secret) || !name.IsTemporary() {
			t.Errorf("the probe %s gets %d", name, w.Code)
		}
	})
	if !arrived {
		t.Error("the probe was not noticed")
	}
	if r.Probe(host, func(manifest.Name) { serve(r, at("omx"), "") }) {
		t.Error("another request counts as the probe")
	}
}

func TestABlobAtAHostNameComesWithItsOwnLocation(t *testing.T) {
	s := newSource(data(10_000))
	inBubble(t, s, nil, func(t *testing.T, b *bubble) {
		resp, text, err := b.ask(t, "GET", blobURL(s), "", "Host", "host.docker.internal:4711")
		if err != nil || resp.StatusCode != 200 || text != string(s.data) {
			t.Fatalf("%v %v, %d bytes", err, resp, len(text))
		}
		if got, want := resp.Header.Get("Location"), strings.Replace(blobURL(s), "127.0.0.1", "host.docker.internal", 1); got != want {
			t.Errorf("the location is %s, want %s", got, want)
		}
	})
}
