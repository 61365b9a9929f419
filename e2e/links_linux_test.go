package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// longLine is the line between two houses.
type longLine struct {
	mbit      int // 0: no limit
	trip      time.Duration
	loseEvery int    // packets; 0: none
	transport string // quic, or TCP's congestion control; "" is the system's
}

// lineEnd makes a network interface on the home's switch whose packets the test reads and writes.
func (h *home) lineEnd(name string) *os.File {
	h.t.Helper()
	fd, made := 0, make(chan error)
	go func() {
		runtime.LockOSThread() // for ever: the thread ends with this function
		made <- func() error {
			network, err := os.Open("/proc/" + h.network + "/ns/net")
			if err != nil {
				return err
			}
			defer network.Close()
			if err := unix.Setns(int(network.Fd()), unix.CLONE_NEWNET); err != nil {
				return err
			}
			request, err := unix.NewIfreq(name)
			if err != nil {
				return err
			}
			request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
			if fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err != nil {
				return err
			}
			return unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
		}()
	}()
	if err := <-made; err != nil {
		h.t.Log(err)
		testenv.Missing(h.t, "a TAP interface", asRoot)
	}
	file := os.NewFile(uintptr(fd), name)
	h.t.Cleanup(func() { file.Close() })
	return file
}

// carry passes packets on after half of the round trip, until from is closed.
func (l longLine) carry(from, to *os.File) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 1<<14)
	defer close(packets)
	go func() {
		for p := range packets {
			time.Sleep(time.Until(p.due))
			to.Write(p.data)
		}
	}()
	for i, b := 1, make([]byte, 2048); ; i++ {
		n, err := from.Read(b)
		if err != nil {
			return
		}
		if l.loseEvery == 0 || i%l.loseEvery != 0 {
			packets <- packet{slices.Clone(b[:n]), time.Now().Add(l.trip / 2)}
		}
	}
}

// copyOver forms a cluster of two machines, and starts to copy a model from there to here. The modems buffer 3 s. Only
// there has the model m.
func copyOver(t *testing.T, l longLine, size int64) (here *member, copied func() int64) {
	t.Helper()
	c := &chaos{home: newHome(t, "there", "here")}
	modems := []string{"here", "there"}
	if l.trip > 0 {
		modems = []string{"end1", "end2"}
		a, b := c.lineEnd("end1"), c.lineEnd("end2")
		c.within(c.network, "ip link add other up type bridge && ip link set there master other && ip link set end1 master switch up && ip link set end2 master other up")
		go l.carry(a, b)
		go l.carry(b, a)
	}
	for i, name := range []string{"there", "here"} {
		m, folder := supervisedFake(t, name), t.TempDir()
		c.settle(m, i+1)
		c.background(c.machines[name], fakeBinary+" -listen 127.0.0.1:11434 -slots 64 -folder "+folder)
		m.args, m.quic = []string{"--engine-url", "http://127.0.0.1:11434"}, l.transport == "quic"
		if !m.quic && l.transport != "" {
			c.within(m.machine, "ip route replace 10.11.43.0/24 dev eth0 congctl "+l.transport)
		}
		if l.mbit > 0 {
			c.within(c.network, fmt.Sprintf("tc qdisc add dev %s root tbf rate %dmbit burst %dk latency 3s", modems[i], l.mbit, max(l.mbit, 8)))
		}
		if name == "there" {
			write(t, folder, "m", 1e3, 2)
			write(t, folder, "big", size, 1)
		}
	}
	form(t, c.members...)
	here = c.members[1]
	t.Cleanup(here.kill) // or it would wait for the copy
	start(t, []string{"HOME=" + homeDir(t)}, "nsenter", "-t", here.machine, "-n", binary, "pull", "big", "--replicas", "2", "--api", here.url)
	copied = func() (n int64) {
		for _, one := range transfers(t, here) {
			n += one.Have
		}
		return n
	}
	eventually(t, "the copy runs", func() bool { return copied() > 10e3 })
	return here, copied
}

// promptTimes sends one prompt after the other, and returns the times to their first tokens, sorted.
func promptTimes(t *testing.T, m *member, lasting time.Duration) (all []time.Duration) {
	t.Helper()
	for end := time.Now().Add(lasting); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		took, err := beginning(m.url, len(all), time.Now())
		if err != nil {
			t.Error(err)
		}
		all = append(all, took.Round(time.Millisecond))
	}
	slices.Sort(all)
	return all
}

func measuredLinks(t *testing.T, m *member) []api.Link {
	t.Helper()
	var n api.Network
	if code, text := ask(t, "GET", m.url+"/api/v1/network", ""); code != 200 || json.Unmarshal([]byte(text), &n) != nil {
		t.Fatalf("%d %s", code, text)
	}
	return n.Links
}

func TestPromptsHavePriorityOverACopyOnASlowLink(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	here, _ := copyOver(t, longLine{mbit: 2, trip: 40 * time.Millisecond}, 30e6)
	took := promptTimes(t, here, 5*time.Second)
	checkFigure(t, "the median first token", took[len(took)/2], time.Second)
	eventually(t, "the link is known", func() bool {
		return slices.ContainsFunc(measuredLinks(t, here), func(l api.Link) bool {
			return l.From == "there" && l.Path == cluster.Direct && l.Far && time.Duration(l.RoundTrip) >= 40*time.Millisecond && l.Loss != nil && l.Bandwidth > 100e3 && l.Bandwidth < 500e3
		})
	})
}

// With OLLAMAMAX_BINARY it gives the figures of another build.
func TestFiguresOfACopyOverALongLine(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	const trip, lasting = 40 * time.Millisecond, 12 * time.Second
	for name, l := range map[string]longLine{
		"2 Mbit": {2, trip, 0, "cubic"}, "10 Mbit": {10, trip, 0, "cubic"}, "10 Mbit QUIC": {10, trip, 0, "quic"},
		"10 Mbit lossy": {10, trip, 50, "cubic"}, "10 Mbit lossy QUIC": {10, trip, 50, "quic"}, "50 Mbit ocean": {50, 4 * trip, 0, "cubic"},
	} {
		t.Run(name, func(t *testing.T) {
			here, copied := copyOver(t, l, int64(l.mbit)*8e6)
			time.Sleep(3 * time.Second)
			began, first := time.Now(), copied()
			took := promptTimes(t, here, lasting)
			elapsed := time.Since(began)
			rate := float64(copied()-first) / elapsed.Seconds()
			asked := time.Now()
			newToken(t, here)
			t.Logf("copy %.2f Mbit/s; first token: median %v, slowest %v; an agreed change %v; taken for dead %d times\n%s", rate*8/1e6, took[len(took)/2], took[len(took)-1],
				time.Since(asked).Round(time.Millisecond), strings.Count(here.output.String(), "node is dead"), asJSON(t, measuredLinks(t, here)))
		})
	}
}

func TestFiguresOfACopyOverACable(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	for _, mbit := range []int{1000, 0} {
		t.Run(fmt.Sprint(mbit), func(t *testing.T) {
			_, copied := copyOver(t, longLine{mbit: mbit, transport: "cubic"}, 800e6)
			began, first, last := time.Now(), copied(), int64(0)
			eventually(t, "most has arrived", func() bool { last = copied(); return last > 650e6 })
			t.Logf("copy %.0f MB/s", float64(last-first)/1e6/time.Since(began).Seconds())
		})
	}
}
