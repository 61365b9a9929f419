package e2e

import (
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const (
	scaleModels  = 20 // on each node
	scaleSamples = 3  // of each figure
	scaleBatch   = 5  // nodes that join at once
	scaleWindow  = 2 * time.Second
)

// How many times as much 30 nodes may cost as 3. A request costs about three times as much, spread over the whole profile, when the nodes
// share two cores. One that made every node work would approach ten times.
const (
	joinLimit    = 2
	requestLimit = 4
	noLimit      = math.MaxFloat64
)

// scaleLoad is a way to send requests.
type scaleLoad struct {
	name    string
	clients int
	spread  bool // each request goes to a random node, for a random model; else all go to one node, for one model
}

var scaleLoads = []scaleLoad{
	{"one node and model, one after another", 1, false},
	{"one node and model, 4 at a time", 4, false},
	{"all nodes and models, one after another", 1, true},
	{"all nodes and models, 4 at a time", 4, true},
}

// cost is the CPU time of the nodes, in milliseconds. It has nothing of the engines or the clients.
type cost struct {
	whole float64
	net   float64 // without the time that the same nodes would have used at rest
}

// costs are the medians for one size of cluster.
type costs struct {
	idle     float64 // of a second, for all nodes
	join     cost    // for each node
	requests []cost  // by scaleLoads, for all nodes
}

// The gate is for the net cost. Ten times the nodes use at least ten times as much at rest, so the whole cost of a request can be made
// as large as one likes by sending few requests. For a join, which is divided by the number of nodes, the whole cost must pass, too.
func TestFiguresOfTenTimesTheSize(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	var small, large costs
	t.Run("3", func(t *testing.T) { small = measureCosts(t, 3) })
	t.Run("30", func(t *testing.T) { large = measureCosts(t, 30) })
	if t.Failed() || small.requests == nil || large.requests == nil { // -run may have chosen one size
		return
	}
	compare := func(what string, small, large, limit float64) {
		t.Logf("%-64s %7.2f ms at 3 nodes, %7.2f ms at 30: %4.1f times", what, small, large, large/small)
		if large/small > limit {
			t.Errorf("%s: got %.1f times the cost, want at most %v", what, large/small, limit)
		}
	}
	compare("a second at rest, for each node", small.idle/3, large.idle/30, noLimit)
	compare("a join, for each node, with the cost at rest", small.join.whole, large.join.whole, joinLimit)
	compare("a join, for each node, without it", small.join.net, large.join.net, joinLimit)
	for i, load := range scaleLoads {
		compare(load.name+", with the cost at rest", small.requests[i].whole, large.requests[i].whole, noLimit)
		compare(load.name+", without it", small.requests[i].net, large.requests[i].net, requestLimit)
	}
}

func measureCosts(t *testing.T, size int) (found costs) {
	var names []string
	for number := range size - 1 + scaleSamples {
		names = append(names, fmt.Sprint("node-", number))
	}
	lab := newExposedCluster(t, names...)
	c := form(t, scaleMember(t, lab, 0))
	token := scaleToken(t, c[0])
	for len(c) < size-1 {
		m := scaleMember(t, lab, len(c))
		m.start(t, "--join", token)
		c = append(c, m)
		if len(c)%scaleBatch == 0 { // else two cores are so overloaded that the leader loses its voters
			c.allUp(t)
		}
	}
	c.allUp(t)
	c.settled(t)
	time.Sleep(3 * scaleWindow) // new links are pinged more often

	var joins []cost
	for i := range scaleSamples {
		m := scaleMember(t, lab, size-1+i)
		joins = append(joins, costOfJoin(t, c, m, token))
		if i == scaleSamples-1 {
			c = append(c, m)
			break
		}
		if _, err := lab.runOn(c[0].name, binary, "remove", m.name, "--api", c[0].url); err != nil {
			t.Fatal(err)
		}
		m.stop(t)
		c.settled(t)
		time.Sleep(time.Second)
	}
	found.join = medianCost(joins)

	for model := range scaleModels { // loading a model is not what is measured
		generate(t, c[model%size], fmt.Sprint("model-", model), "load")
	}
	costOfRequest(t, c, scaleLoads[len(scaleLoads)-1], 0) // nor are the first requests of each node
	time.Sleep(scaleWindow)
	var idle []cost
	for range scaleSamples {
		idle = append(idle, cost{whole: costAtRest(t, c)})
	}
	found.idle = medianCost(idle).whole
	for _, load := range scaleLoads {
		var samples []cost
		for range scaleSamples {
			samples = append(samples, costOfRequest(t, c, load, found.idle))
		}
		found.requests = append(found.requests, medianCost(samples))
	}
	return found
}

func (c testCluster) allUp(t *testing.T) {
	for _, m := range c {
		m.up(t)
	}
}

// scaleMember prepares a node with mDNS on. All nodes are exposed on the same port, so that each is an address of ollamamax.local.
func scaleMember(t *testing.T, lab *exposedCluster, number int) *member {
	m := lab.nodes[number]
	m.api = fmt.Sprintf("127.0.0.%d:11435", number+1) // the test's client tells the machines apart by this address
	machines.Store(m.api, m.machine)
	t.Cleanup(func() { machines.Delete(m.api) })
	config := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(config, []byte("p2p: {mdns: true}\naccess: {mode: trusted}\nmodels: {"+quietModels+"}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	addr := lab.addrOn(m.name)
	// Without a time to load, models would go on spreading to more nodes during the measurement.
	args := []string{fakeBinary, "-listen", addr, "-slots", "4", "-load-time", "300ms"}
	for model := range scaleModels {
		args = append(args, "-model", fmt.Sprint("model-", model))
	}
	m.fake, m.engine = lab.startOn(m.name, args...), "http://"+addr
	m.args = []string{"--engine-url", m.engine, "--config", config, "--listen", "0.0.0.0:11435", "--log-level", "info"}
	eventually(t, "the fake engine answers", func() bool { return responds(m.engine + "/api/version") })
	return m
}

func scaleToken(t *testing.T, m *member) string {
	code, text := ask(t, "POST", m.url+"/api/v1/tokens", `{"uses":40}`)
	token := gjson.Get(text, "token").String()
	if token == "" {
		t.Fatalf("create a token: %d %q", code, text)
	}
	return token
}

// costOfJoin measures from the start of the newcomer's process until the cluster is quiet again. It returns the cost for each node.
func costOfJoin(t *testing.T, c testCluster, newcomer *member, token string) cost {
	idle := costAtRest(t, c)
	before, began := cpuTime(t, c), time.Now()
	newcomer.start(t, "--join", token)
	newcomer.up(t)
	all := append(slices.Clone(c), newcomer)
	size := float64(len(all))
	idle *= size / float64(len(c))
	for range 3 { // on a busy machine, no window may look quiet
		if costAtRest(t, all) < 1.3*idle {
			break
		}
	}
	whole := cpuTime(t, all) - before
	net := whole - idle*time.Since(began).Seconds()
	all.settled(t)
	return cost{whole / size, net / size}
}

// costAtRest returns the milliseconds that all nodes use in a second.
func costAtRest(t *testing.T, c testCluster) float64 {
	before, began := cpuTime(t, c), time.Now()
	time.Sleep(scaleWindow)
	return (cpuTime(t, c) - before) / time.Since(began).Seconds()
}

func costOfRequest(t *testing.T, c testCluster, load scaleLoad, idle float64) cost {
	var answered atomic.Int64
	var clients sync.WaitGroup
	before, began := cpuTime(t, c), time.Now()
	for range load.clients {
		clients.Go(func() {
			for time.Since(began) < scaleWindow {
				gateway, model := c[1], 0
				if load.spread {
					gateway, model = c[rand.N(len(c))], rand.N(scaleModels)
				}
				if err := streamFrom(gateway, model); err != nil {
					t.Error(err)
					return
				}
				answered.Add(1)
			}
		})
	}
	clients.Wait()
	whole, count := cpuTime(t, c)-before, float64(answered.Load())
	return cost{whole / count, (whole - idle*time.Since(began).Seconds()) / count}
}

func streamFrom(m *member, model int) error {
	body := fmt.Sprintf(`{"model":"model-%d","prompt":"%d","options":{"num_predict":8}}`, model, rand.Int())
	resp, err := client.Post(m.url+"/api/generate", "application/json", strings.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || !strings.Contains(string(text), `"done":true`)) {
		return fmt.Errorf("%s answered %s: %s", m.name, resp.Status, text)
	}
	return err
}

// cpuTime returns the milliseconds that the nodes have used. The figures in /proc/PID/stat are too coarse: they count in steps of 10 ms.
func cpuTime(t *testing.T, c testCluster) (ms float64) {
	for _, m := range c {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", m.Process.Pid))
		if len(threads) == 0 {
			t.Fatalf("/proc has no schedstat for %s", m.name)
		}
		for _, file := range threads {
			var nanoseconds float64
			text, _ := os.ReadFile(file) // a thread may have ended
			_, _ = fmt.Sscan(string(text), &nanoseconds)
			ms += nanoseconds / 1e6
		}
	}
	return ms
}

func medianCost(samples []cost) cost {
	var whole, net []float64
	for _, c := range samples {
		whole, net = append(whole, c.whole), append(net, c.net)
	}
	slices.Sort(whole)
	slices.Sort(net)
	return cost{whole[len(whole)/2], net[len(net)/2]}
}
