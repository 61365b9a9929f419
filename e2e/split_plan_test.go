package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/links"
	"github.com/ollamamax/ollamamax/internal/models/gguf"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	planner "github.com/ollamamax/ollamamax/internal/split"
)

// TestFiguresOfPlannedSplits compares the speed that split.Choose expects with that of a real llama.cpp over several processes, with slow
// networks between them. Each process uses one core, and only one computes at a time. So all have the speed of a llama.cpp that runs the
// whole model, which answers in turn with them.
func TestFiguresOfPlannedSplits(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	helpers := filepath.Join(engineDir(t), "lib", "ollama")
	needsLending(t)
	file := testModel(t, "-model", "noise", "-layers", "8", "-width", "1024", "-type", "f16")
	layout, err := gguf.LayoutOf(manifest.Manifest{Blobs: []manifest.Blob{{MediaType: "application/vnd.ollama.image.model"}}}, func(string) string { return file })
	if err != nil {
		t.Fatal(err)
	}
	read := layout.Rest.Read
	for _, l := range layout.Layers {
		read += l.Read
	}
	run := func(args ...string) (server *program, url string) {
		addr := freeAddr(t)
		_, port, _ := net.SplitHostPort(addr)
		server = start(t, []string{"OMP_WAIT_POLICY=passive"}, filepath.Join(helpers, "llama-server"),
			append([]string{"-m", file, "--port", port, "-t", "1", "-c", "2048", "-np", "1", "--fit", "off", "-fa", "on"}, args...)...)
		eventually(t, "llama-server answers", func() bool { return responds("http://" + addr + "/health") })
		return server, "http://" + addr
	}
	_, one := run("-ngl", "0")
	for _, tc := range []struct {
		lenders int
		lent    int64 // bytes by each
		link    planner.Link
	}{
		{1, 240e6, planner.Link{RoundTrip: time.Millisecond, Bandwidth: 100e6}},
		{1, 240e6, planner.Link{RoundTrip: 100 * time.Millisecond, Bandwidth: 20e6}},
		{2, 180e6, planner.Link{RoundTrip: 20 * time.Millisecond, Bandwidth: 10e6}},
		{2, 180e6, planner.Link{RoundTrip: 50 * time.Millisecond, Bandwidth: 100e6}},
	} {
		in := planner.Input{Model: "big", Layout: layout, Context: 2048, Head: "lead", Machines: []planner.Machine{{ID: "lead", Name: "lead", Free: 200e6}}}
		addrs := map[cluster.NodeID]string{}
		for i := range tc.lenders {
			id := cluster.NodeID(strconv.Itoa(i))
			addr := freeAddr(t)
			_, port, _ := net.SplitHostPort(addr)
			start(t, []string{"OMP_WAIT_POLICY=passive"}, filepath.Join(helpers, "ggml-rpc-server"), "-p", port, "-t", "1")
			addrs[id] = slowLink(t, addr, tc.link)
			in.Machines = append(in.Machines, planner.Machine{ID: id, Name: "lender " + string(id), Lendable: tc.lent, Link: measured(t, tc.link)})
		}
		expect := func(speed float64) planner.Plan {
			for i := range in.Machines {
				in.Machines[i].Speed = speed * float64(read)
			}
			plan, err := planner.Choose(in)
			if err != nil && !errors.Is(err, planner.ErrSlow) {
				t.Fatal(err)
			}
			return plan
		}
		var rpc, layers []string
		parts, lent := expect(20).Parts, 0
		parts[len(parts)-1].Layers++ // the output layer counts as one, although -ot keeps it on the head node
		for _, p := range parts {
			lent += p.Layers
			rpc, layers = append(rpc, addrs[p.Lender]), append(layers, strconv.Itoa(p.Layers))
		}
		server, spread := run("--rpc", strings.Join(rpc, ","), "-ngl", strconv.Itoa(lent), "-ts", strings.Join(layers, ","), "-ot", "^(output|token_embd)=CPU")
		var alone, together []float64
		for range 5 {
			alone, together = append(alone, tokensPerSecond(t, one)), append(together, tokensPerSecond(t, spread))
		}
		server.stop(t)
		slices.Sort(alone)
		slices.Sort(together)
		whole, got := alone[2], together[2] // the medians
		plan := expect(whole)
		t.Logf("%d layers on the lead, the others on %d lenders, %v and %.0f MB/s between them: %.1f tokens a second, expected %.1f (%+.0f %%); whole %.1f",
			plan.HeadLayers, tc.lenders, tc.link.RoundTrip, tc.link.Bandwidth/1e6, got, plan.Speed, 100*(plan.Speed/got-1), whole)
		if plan.Speed < .7*got || plan.Speed > 1.3*got {
			t.Errorf("%q: in fact it is %.1f", plan.Text, got)
		}
	}
}

// tokensPerSecond returns how fast a llama-server generates a response.
func tokensPerSecond(t *testing.T, url string) float64 {
	t.Helper()
	_, text := ask(t, "POST", url+"/completion", `{"prompt":"Hello","n_predict":40,"temperature":0,"ignore_eos":true}`)
	var response struct {
		Timings struct {
			Predicted float64 `json:"predicted_per_second"`
		}
	}
	if err := json.Unmarshal([]byte(text), &response); err != nil || response.Timings.Predicted == 0 {
		t.Fatalf("%v: %s", err, text)
	}
	return response.Timings.Predicted
}

// measured returns what a node finds out about a link.
func measured(t *testing.T, link planner.Link) planner.Link {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	meter := links.New(loopHost{l, slowLink(t, l.Addr().String(), link)}, func() []cluster.NodeID { return []cluster.NodeID{"lender"} })
	go meter.Run(t.Context())
	if err := meter.Measure(t.Context(), "lender"); err != nil {
		t.Fatal(err)
	}
	found := meter.Link("lender")
	return planner.Link{RoundTrip: found.RoundTrip, Bandwidth: found.Bandwidth}
}

// loopHost is a links.Host that reaches its own listener through an address.
type loopHost struct {
	listener net.Listener
	addr     string
}

func (h loopHost) Listen(string) (net.Listener, error)                { return h.listener, nil }
func (h loopHost) Path(cluster.NodeID) (cluster.Path, cluster.NodeID) { return cluster.Direct, "" }
func (h loopHost) Packets(cluster.NodeID) (sent, lost uint64)         { return 0, 0 }
func (h loopHost) Dial(context.Context, cluster.NodeID, string) (net.Conn, error) {
	return net.Dial("tcp", h.addr)
}

// slowLink returns an address whose connections lead to another address over a slow network.
func slowLink(t *testing.T, to string, link planner.Link) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", to)
			if err != nil {
				near.Close()
				continue
			}
			go slowly(far, near, link)
			go slowly(near, far, link)
		}
	}()
	return l.Addr().String()
}

// slowly copies until the source ends. Bytes arrive half a round trip after they were sent, and one after the other.
func slowly(to io.WriteCloser, from io.Reader, link planner.Link) {
	type piece struct {
		bytes []byte
		due   time.Time
	}
	pieces := make(chan piece, 1024)
	go func() {
		defer to.Close()
		for p := range pieces {
			time.Sleep(time.Until(p.due))
			if _, err := to.Write(p.bytes); err != nil {
				break
			}
		}
		for range pieces { // so that the reader ends
		}
	}()
	defer close(pieces)
	var sent time.Time
	for {
		buf := make([]byte, 16<<10)
		n, err := from.Read(buf)
		if now := time.Now(); sent.Before(now) {
			sent = now
		}
		sent = sent.Add(time.Duration(float64(n) / link.Bandwidth * float64(time.Second)))
		pieces <- piece{buf[:n], sent.Add(link.RoundTrip / 2)}
		if err != nil {
			return
		}
	}
}

func (loopHost) DirectPaths(context.Context, cluster.NodeID) []mesh.DirectPath { return nil }
func (loopHost) Ends(cluster.NodeID) mesh.Ends                                 { return mesh.Ends{} }
func (loopHost) Transferred() int64                                            { return 0 }
