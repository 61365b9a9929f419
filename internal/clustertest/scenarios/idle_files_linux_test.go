package scenarios

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAnIdleNodeReadsNoModelFile(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		dir := t.TempDir()
		if _, err := enginetest.WriteModel(dir, "m", 1<<20, 1); err != nil {
			t.Fatal(err)
		}
		c.Start(1, clustertest.Models(), func(s *clustertest.Setup) { s.Engine.Folder = dir })
		events, err := syscall.InotifyInit1(syscall.IN_NONBLOCK)
		if err != nil {
			t.Fatal(err)
		}
		defer syscall.Close(events)
		blobs, _ := filepath.Glob(filepath.Join(dir, "blobs", "*"))
		for _, blob := range blobs {
			if _, err := syscall.InotifyAddWatch(events, blob, syscall.IN_ACCESS); err != nil {
				t.Fatal(err)
			}
		}
		readWithin := func(d time.Duration) bool {
			time.Sleep(d)
			n, _ := syscall.Read(events, make([]byte, 1<<20)) // fails if there are none
			return n > 0
		}
		if !readWithin(10 * time.Minute) {
			t.Fatal("the new model was not verified")
		}
		if readWithin(2 * time.Hour) {
			t.Error("a model file was read again")
		}
	})
}
