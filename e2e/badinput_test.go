package e2e

import (
	"testing"
	"time"

	"github.com/shirou/gopsutil/v4/process"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestFiguresOfANodeAtRest(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"))
	time.Sleep(3 * time.Second) // what starting costs is over
	cpu := func(m *member) float64 {
		p, err := process.NewProcess(int32(m.Process.Pid))
		if err != nil {
			t.Fatal(err)
		}
		times, err := p.Times()
		if err != nil {
			t.Fatal(err)
		}
		return times.User + times.System
	}
	const minute = time.Minute
	before := map[string]float64{}
	began := time.Now()
	for _, m := range c {
		before[m.name] = cpu(m)
	}
	time.Sleep(minute)
	for _, m := range c {
		share := (cpu(m) - before[m.name]) / time.Since(began).Seconds() * 100
		p, err := process.NewProcess(int32(m.Process.Pid))
		if err != nil {
			t.Fatal(err)
		}
		memory, err := p.MemoryInfo()
		if err != nil {
			t.Fatal(err)
		}
		s, _ := status(t, m)
		t.Logf("%s at rest for a minute (leader: %s): %.2f %% of a core, %.1f MB resident", m.name, s.Leader, share, float64(memory.RSS)/1e6)
		// The goal is 2 %. The limit is higher, because other programs disturb the measurement.
		if share > 6 || memory.RSS > 80e6 {
			t.Errorf("%s is far above 2 %% of a core, or above 80 MB", m.name)
		}
	}
}
