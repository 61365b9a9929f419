package availability

import "testing"

func TestASecondUnloadLateInAGameDoesNotDelayTheNextGame(t *testing.T) {
	var w Watch
	for w.looks = 1; w.looks <= 20; w.looks++ {
		w.followGPU()
		if w.looks == memoryLooks || w.looks == 19 {
			w.Unloaded()
		}
	}
	w.looks = -returnLooks
	w.followGPU()

	w.looks = memoryLooks
	if !w.NeedsMemory() {
		t.Error("got a delay, want the VRAM freed as soon as in the first game")
	}
}
