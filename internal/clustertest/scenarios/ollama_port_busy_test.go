package scenarios

import (
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func respondsInSeconds(s *clustertest.Setup) { s.Engine.TokenGap = 500 * time.Millisecond }

func TestPromptsWithAShorterKeepAliveOnOllamasPortAreBalanced(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "m", respondsInSeconds, func(s *clustertest.Setup) { s.Engine.Slots = 1 })
		burst := func(fields string) time.Duration {
			h.serverOllama.generate(`"keep_alive":-1`)
			h.pcOllama.generate(`"keep_alive":-1`)
			h.pc.wantPS("after a direct pin", "pinned")

			began := time.Now()
			var clients sync.WaitGroup
			for range 8 {
				clients.Go(func() { h.pc.generate(fields) })
			}
			clients.Wait()
			return time.Since(began)
		}

		usual := burst(`"prompt":"Hi"`)
		for _, keepAlive := range []string{`0`, `"5m"`} {
			if got := burst(`"prompt":"Hi","keep_alive":` + keepAlive); got > usual*3/2 {
				t.Errorf("8 prompts with keep_alive %s: got %v, want about %v, as without it", keepAlive, got, usual)
			}
		}
	})
}

func TestAPromptWithAShorterKeepAliveOnOllamasPortFailsOver(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "m")
		h.pcOllama.generate(`"keep_alive":-1`)
		h.pc.wantPS("after a direct pin", "pinned")
		h.pc.node.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500})
		h.pc.generate(`"prompt":"Hi","keep_alive":"5m"`)
	})
}

func TestAPinThatItsOwnerHasEndedDoesNotReturnWithAnotherMachinesPrompts(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startTakenPorts(t, c, "other", respondsInSeconds)
		for _, owner := range []door{h.server, h.serverOllama} {
			owner.generate(`"keep_alive":-1`)
			owner.wantPS("after the pin", "pinned")
			h.pc.generate(`"prompt":"Hi"`)
			owner.wantPS("after the PC's prompt", "pinned")
			time.AfterFunc(time.Second, func() { owner.generate(`"keep_alive":"5m"`) })
			for range 3 {
				h.pc.generate(`"prompt":"Hi"`)
				time.Sleep(100 * time.Millisecond)
			}
			owner.wantPS("after a shorter keep_alive during the PC's prompts", "5m")

			owner.generate(`"keep_alive":-1,"options":{"num_ctx":1024}`)
			owner.wantPS("after a pin with a window", "pinned")
			h.pc.generate(`"prompt":"Hi"`)
			owner.wantPS("after a reload for the PC's prompt", "pinned")
		}
	})
}
