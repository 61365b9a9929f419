package exchange

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

type fixedLinks map[cluster.NodeID]cluster.Link

func (f fixedLinks) Link(id cluster.NodeID) cluster.Link                  { return f[id] }
func (f fixedLinks) Yield(_ context.Context, l net.Listener) net.Listener { return l }

func TestAFarSourceOnlyHelpsIfTheNearOneNeedsIt(t *testing.T) {
	const piece = 128 << 10
	c := newContent(16 * piece)
	for _, near := range []string{"well", "slow", "frozen", "dead"} {
		synctest.Test(t, func(t *testing.T) {
			w, config := newWorld(t), Config{Out: 1e6}
			w.peer("far", config, piece, c, nil)
			w.peer("relayed", config, piece, c, nil)
			if near == "slow" {
				config.Out = 20e3
			}
			source, to := w.peer("near", config, piece, c, nil), w.peer("to", Config{}, piece, nil, nil)
			synctest.Wait()
			to.x.deps.Links = fixedLinks{"far": {Far: true}, "relayed": {Far: true, Path: cluster.Relayed}}
			switch near {
			case "frozen":
				w.mesh.Freeze("near")
				defer w.mesh.Thaw("near")
			case "dead":
				source.stop()
			}
			began := time.Now()
			p, err := to.fetch(t.Context(), c, "far", "near", "relayed")
			if err != nil || (p.Sources[0].Bytes == 0) != (near == "well") || p.Sources[2].Bytes > 0 || time.Since(began) > 8*time.Second {
				t.Errorf("the near source is %s: %+v, %v after %v", near, p, err, time.Since(began))
			}
		})
	}
}

func TestAFarSourceHelpsIfItIsMuchFaster(t *testing.T) {
	const piece = 128 << 10
	c := newContent(64 * piece)
	wifi := Config{Out: 160e3} // like 5 MB/s with real pieces; alone it takes 52 s
	for faster, far := range map[bool]Config{true: {Out: 12 * wifi.Out}, false: {Out: wifi.Out / 2}} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.peer("far", far, piece, c, nil)
			w.peer("near", wifi, piece, c, nil)
			to := w.peer("to", Config{}, piece, nil, nil)
			synctest.Wait()
			to.x.deps.Links = fixedLinks{"far": {Far: true}}
			began := time.Now()
			p, err := to.fetch(t.Context(), c, "far", "near")
			if err != nil || faster && time.Since(began) > 10*time.Second || !faster && p.Sources[0].Bytes > requestsPerSource*piece {
				t.Errorf("the far source is faster: %v; %+v, %v after %v", faster, p, err, time.Since(began))
			}
		})
	}
}
