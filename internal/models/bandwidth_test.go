package models

import (
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func limitDownloads(bytesPerSecond int64, nodes ...*member) {
	for _, n := range nodes {
		cfg := *n.config.Load()
		cfg.DownloadBandwidth = bytesPerSecond
		n.Configure(cfg)
	}
}

func TestNodesShareTheDownloadLimit(t *testing.T) {
	testenv.Tier(t, "long")
	for name, hasLeader := range map[string]bool{"with a leader": true, "without a leader": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				requests := []FetchRequest{
					{Name: "one", Digest: g.publish("one", some(10e6, 1), some(300, 2)).Model, usesRegistry: true},
					{Name: "two", Digest: g.publish("two", some(20e6, 3), some(300, 4)).Model, usesRegistry: true},
				}
				nodes := g.start()
				limitDownloads(1e6, nodes...)
				if !hasLeader {
					g.mu.Lock()
					g.leader = ""
					g.mu.Unlock()
				}

				began := time.Now()
				var fetches sync.WaitGroup
				for i, n := range nodes {
					fetches.Go(func() {
						if err := n.Fetch(t.Context(), requests[i], nil); err != nil {
							t.Error(err)
						}
					})
				}
				fetches.Wait()
				if took := time.Since(began); took < 29*time.Second || took > 35*time.Second {
					t.Errorf("30 MB at 1 MB/s took %v, want about 30s", took)
				}
			})
		})
	}
}

func TestANodeThatCopiesFromAnotherTakesNoShareOfTheDownloadLimit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		g.publish("m", some(20e6, 1), some(300, 2))
		nodes := g.start()
		limitDownloads(1e6, nodes...)

		began := time.Now()
		if err := nodes[0].pull("m", 2); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 19*time.Second || took > 25*time.Second {
			t.Errorf("20 MB at 1 MB/s took %v, want about 20s", took)
		}
	})
}

func TestTheDownloadLimitChangesDuringAPull(t *testing.T) {
	withDownload(t, some(30e6, 1), func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest) {
		limitDownloads(1e6, n)
		ended := make(chan error, 1)
		go func() { ended <- n.Fetch(t.Context(), req, nil) }()
		until(t, "the download", func() bool { return r.Total() > 0 })

		came := func() (bytes int64) {
			digests, _ := n.spool.Digests()
			for _, digest := range digests {
				bytes += n.spool.Received(digest)
			}
			return bytes
		}
		for _, limit := range []int64{1e6, 70e3, 2e6} {
			limitDownloads(limit, n)
			time.Sleep(time.Second)
			before := came()
			time.Sleep(4 * time.Second)
			if got := (came() - before) / 4; got < limit*9/10 || got > limit*11/10 {
				t.Errorf("%d bytes a second came, want %d", got, limit)
			}
		}

		limitDownloads(0, n)
		lifted := time.Now()
		if err := <-ended; err != nil || time.Since(lifted) > 2*time.Second {
			t.Errorf("the pull ended %v after the limit was removed, want at once: %v", time.Since(lifted), err)
		}
	})
}
