package machine

import (
	"context"
	"testing"
	"testing/fstest"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOwnFreeMemoryIsWithinTheContainersLimit(t *testing.T) {
	const host = 60 << 30
	for name, tc := range map[string]struct {
		limit, used string
		want        int64
	}{
		"no limit":              {"max", "1000", host},
		"a limit":               {"8000", "3000", 5000},
		"a full container":      {"8000", "9000", 1},
		"more than the machine": {"137438953472", "0", host},
	} {
		s := System{
			OS:     "linux",
			Memory: func(context.Context) cluster.Memory { return cluster.Memory{Total: 64 << 30, Free: host} },
			Root: fstest.MapFS{
				"proc/self/cgroup":             {Data: []byte("0::/\n")},
				"sys/fs/cgroup/memory.max":     {Data: []byte(tc.limit + "\n")},
				"sys/fs/cgroup/memory.current": {Data: []byte(tc.used + "\n")},
			},
		}
		if got := s.OwnFreeMemory(t.Context()); got != tc.want {
			t.Errorf("%s: %d bytes, want %d", name, got, tc.want)
		}
	}
}
