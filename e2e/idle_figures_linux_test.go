package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestFiguresOfIdleNodes prints the table that `make bench` puts into the manual.
func TestFiguresOfIdleNodes(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := newExposedCluster(t, "a", "b", "c")
	ollamas := map[*member]*program{}
	for _, m := range c.nodes {
		addr := c.addrOn(m.name)
		m.engine, ollamas[m] = "http://"+addr, c.startOn(m.name, "OLLAMA_HOST="+addr, newest(t), "serve")
		m.env = []string{"OLLAMA_MODELS=" + filepath.Join(c.machines[m.name].home, ".ollama", "models")}
		eventually(t, "Ollama answers", func() bool { return responds(m.engine + "/api/version") })
		create(t, m.engine, "m", filepath.Join(engineDir(t), "sentence.gguf"))
	}
	c.form("")
	time.Sleep(90 * time.Second)

	const day, rounds = 24 * 60 * 60, 3
	counters := []struct {
		name string
		read func(*member) float64 // its growth per second is the figure
	}{
		{"CPU seconds per day", func(m *member) float64 { return day * cpuTime(t, testCluster{m}) / 1e3 }},
		{"wake-ups per second", func(m *member) float64 { return sumInProc(t, m, "task/*/status", `\nvoluntary_\w+:\s+(\d+)`) }},
		{"MB sent and received per day", func(m *member) float64 {
			return day * sumInProc(t, m, "net/dev", `eth0: *(\d+)(?: +\d+){7} +(\d+)`) / 1e6
		}},
		{"MB written to disk per day", func(m *member) float64 { return day * sumInProc(t, m, "io", `\nwrite_bytes: (\d+)`) / 1e6 }},
		{"requests in Ollama's log per day", func(m *member) float64 { return day * float64(strings.Count(ollamas[m].output.String(), "[GIN]")) }},
	}
	readings := map[string][]float64{}
	for round := range rounds + 1 {
		if round > 0 {
			time.Sleep(time.Minute)
		}
		for _, counter := range counters {
			for _, m := range c.nodes {
				readings[counter.name+m.name] = append(readings[counter.name+m.name], counter.read(m))
			}
		}
	}
	_, text := ask(t, "GET", c.nodes[0].url+"/api/v1/cluster/status", "")
	if gjson.Get(text, "leader").String() != "a" {
		t.Fatalf("the idle cluster has changed its leader: %s", text)
	}
	fmt.Println("| | Leader | Follower | Follower |\n|---|---:|---:|---:|")
	for _, counter := range counters {
		fmt.Printf("| %s |", counter.name)
		for _, m := range c.nodes {
			fmt.Printf(" %.0f |", medianGrowth(readings[counter.name+m.name])/time.Minute.Seconds())
		}
		fmt.Println()
	}
}

func medianGrowth(readings []float64) float64 {
	var steps []float64
	for i, next := range readings[1:] {
		steps = append(steps, next-readings[i])
	}
	slices.Sort(steps)
	return steps[len(steps)/2]
}

// sumInProc adds up the numbers that a pattern captures in some of a node's files in /proc.
func sumInProc(t *testing.T, m *member, glob, pattern string) (sum float64) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/%s", m.Process.Pid, glob))
	var all []byte
	for _, file := range files {
		text, _ := os.ReadFile(file) // a thread may have ended
		all = append(all, text...)
	}
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(string(all), -1)
	if matches == nil {
		t.Fatalf("%s of %s has no %s", glob, m.name, pattern)
	}
	for _, match := range matches {
		for _, digits := range match[1:] {
			number, _ := strconv.ParseFloat(digits, 64)
			sum += number
		}
	}
	return sum
}
