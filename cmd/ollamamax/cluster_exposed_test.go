package main

import (
	"net/http"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestDoctorWarnsOfEnginesThatTheNetworkCanUseWithoutAKey(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		onLAN := func(n *clustertest.Node) string { return n.Host.IP().String() + ":11434" }
		llamaServer := func(s *clustertest.Setup) { s.Engine.Kind = enginetest.KindLlamaServer }
		closed, ollama, llama, keyed := c.Add(), c.Add(), c.Add(llamaServer), c.Add(llamaServer)
		open := c.Add(func(s *clustertest.Setup) { s.Config.API.Listen, s.Config.Access.Mode = ":11435", config.AccessOpen })
		for _, n := range []*clustertest.Node{ollama, llama, open} {
			c.Serve(n.Host, onLAN(n), n.Engine)
		}
		c.Serve(keyed.Host, onLAN(keyed), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/models" {
				w.WriteHeader(http.StatusUnauthorized)
			}
		}))
		time.Sleep(time.Minute)
		output := newTranscript(t).grep(closed, "doctor", 0, `^WARN.*\d:11434`)
		wantParts(t, output, onLAN(ollama), onLAN(llama))
	})
}
