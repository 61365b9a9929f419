package exchange

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// Only the ratios matter, so the blob is small: hashing it takes little time.
const (
	spreadRate  = 5e6 // bytes per second for each node and direction
	spreadPiece = 64 << 10
	spreadSize  = 200*spreadPiece + 1234
)

// TestEightNodesCopyABlobInLessThanTwiceTheTimeOfOne measures how nodes that fetch together copy from each other.
// The bubble's clock stands still while a goroutine computes. So only the rate limits count, and not the speed of
// this machine. Two controls show that the limits work: one node that fetches alone, and eight nodes that know only the first source.
func TestEightNodesCopyABlobInLessThanTwiceTheTimeOfOne(t *testing.T) {
	testenv.Tier(t, "heavy")
	one := spread(t, 1, true)
	together := spread(t, 8, true)
	apart := spread(t, 8, false)
	ratio := together.took.Seconds() / one.took.Seconds()
	control := apart.took.Seconds() / one.took.Seconds()
	t.Logf("%d bytes at %.0f MB/s each way: 1 node %.2f s; 8 nodes together %.2f s, %.2f x; 8 from the first copy only %.2f s, %.2f x",
		spreadSize, spreadRate/1e6, one.took.Seconds(), together.took.Seconds(), ratio, apart.took.Seconds(), control)
	t.Logf("the first copy sent %.2f x the blob, all together received %.3f x 8", together.first/spreadSize, together.received/spreadSize/8)
	if ratio > 2 {
		t.Errorf("8 nodes took %.2f x the time of one", ratio)
	}
	if ideal := spreadSize / spreadRate; one.took.Seconds() < 0.98*ideal || control < 6 {
		t.Errorf("the controls are too fast: the rate limits do not work")
	}
	if together.received > 1.02*8*spreadSize {
		t.Errorf("the nodes received %.0f bytes instead of %d", together.received, 8*spreadSize)
	}
}

type spreadResult struct {
	took            time.Duration
	first, received float64 // bytes
}

func spread(t *testing.T, fetchers int, together bool) (r spreadResult) {
	synctest.Test(t, func(t *testing.T) {
		w, th := newWorld(t), newContent(spreadSize)
		c := Config{In: spreadRate, Out: spreadRate}
		w.peer("first", c, spreadPiece, th, nil)
		ids := []cluster.NodeID{"first"}
		var nodes []*peer
		for i := range fetchers {
			n := w.peer(cluster.NodeID(fmt.Sprint("node", i)), c, spreadPiece, nil, nil)
			nodes = append(nodes, n)
			if together {
				ids = append(ids, n.id)
			}
		}
		begin := time.Now()
		var work sync.WaitGroup
		var mu sync.Mutex
		for _, n := range nodes {
			work.Go(func() {
				p, err := n.fetch(t.Context(), th, ids...)
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				r.received += float64(p.Received)
				for _, s := range p.Sources {
					if s.Node == "first" {
						r.first += float64(s.Bytes)
					}
				}
			})
		}
		work.Wait()
		r.took = time.Since(begin)
		for _, n := range nodes {
			n.stop()
		}
	})
	return r
}
