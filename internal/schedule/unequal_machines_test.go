package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestASmallGPUsEvictionKeepsNoModelOffAServerOfUnknownSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		models := []cluster.Model{{Name: "m", Size: 9e9, Slots: 1}, {Name: "other", Size: 9e9, Slots: 1}}
		pc := withGPU("pc", 12e9)
		pc.Models = models
		pc.Loaded = []cluster.Loaded{{Name: "other", Size: 10e9, VRAM: 10e9}}
		server := running(withGPU("server", 0), 10e9)
		server.Models = models
		server.Room = &cluster.Room{}

		s := scheduler(t, Default(), pc, server)
		s.engineState(cluster.EngineID{Node: "pc"}).memoryLimit = 17e9
		s.Try(prompt(400), mains("pc"))
		s.Try(named("other"), mains("server"))
		for range 20 {
			go s.Acquire(t.Context(), named("other"), nil)
			synctest.Wait()
		}

		time.Sleep(4 * time.Minute)
		synctest.Wait()
		if got := statsOn(s, "server", "other:latest").busy; got == 0 {
			t.Errorf("the server got none of 20 queued requests in four minutes, although it has never evicted a model")
		}
	})
}

func TestANewGPUBesideAMeasuredCPUGetsABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), running(withGPU("nas", 0), 0), running(withGPU("pc", 24e9), 10e9))
		responseOn(t, s, "nas", 200*time.Millisecond)
		for range 4 {
			go s.Acquire(t.Context(), prompt(400), nil)
			synctest.Wait()
		}

		time.Sleep(30 * time.Second)
		synctest.Wait()
		onGPU, onCPU := statsOn(s, "pc", "m:latest").busy, statsOn(s, "nas", "m:latest").busy
		if onGPU < 2 {
			t.Errorf("got %d of four requests on the GPU and %d on the CPU, want at least two on the GPU", onGPU, onCPU)
		}
	})
}
