package models

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// ggufOf returns a file of 100 kB whose header has only an architecture.
func ggufOf(architecture string) []byte {
	le := binary.LittleEndian
	text := func(to []byte, s string) []byte { return append(le.AppendUint64(to, uint64(len(s))), s...) }
	file := le.AppendUint64(le.AppendUint64(le.AppendUint32([]byte("GGUF"), 3), 0), 1)
	file = text(le.AppendUint32(text(file, "general.architecture"), 8), architecture)
	return append(file, make([]byte, 100e3)...)
}

func TestAPullAsksTheRegistryWhetherASplitCanReadTheModel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		a := g.start()[0]
		for _, tc := range []struct {
			architecture string
			lends        *cluster.Lends
			memory       int64
			want         string
		}{
			{"gptoss", &cluster.Lends{Total: 1e9}, 50e3, "gptoss"},
			{"gpt-oss", &cluster.Lends{Total: 1e9}, 50e3, ""},
			{"gptoss", nil, 50e3, ""}, // no split is possible, so nobody asks
			{"gptoss", &cluster.Lends{Total: 1e9}, 1e9, ""},
		} {
			node := &cluster.Node{ID: "a", Lends: tc.lends, Memory: cluster.Memory{Total: tc.memory}}
			view := func() *cluster.View { return cluster.NewView("a", time.Now(), []*cluster.Node{node}) }
			m := &Models{deps: Deps{View: view}, stock: a.stock, upstream: a.upstream}
			name, err := manifest.ParseName(tc.architecture)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			if f := m.footprintForPull(t.Context(), name, g.publish(tc.architecture, ggufOf(tc.architecture), []byte("{}"))); f != nil {
				got = f.OllamaOnly
			}
			if got != tc.want {
				t.Errorf("%+v: %q", tc, got)
			}
		}
	})
}
