package e2e

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const connectLatencyLimit = time.Millisecond

func TestFiguresOfConnect(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := newExposedCluster(t, "a", "b", "c")
	for _, m := range c.nodes {
		addr := c.addrOn(m.name)
		c.startOn(m.name, fakeBinary, "-listen", addr, "-model", "m", "-slots", "64", "-context", "131072", "-token-gap", "10ms")
		m.engine = "http://" + addr
	}
	c.form("engine: {slots: 64}\n")
	key := c.newKey("user")
	connect := c.startConnect(key, connectURL)
	time.Sleep(5 * time.Second)
	logConnectMemory(t, connect, "idle")

	small, large := "Hello", strings.Repeat(`A line of \"source code\" in an agent's prompts.\n`, 2000)
	for _, prompt := range []string{small, large[:len(large)/4]} {
		if c.addedLatency(t, key, prompt) > connectLatencyLimit {
			t.Errorf("connect adds more than %v", connectLatencyLimit)
		}
	}
	c.addedLatency(t, key, large) // for the manual: the time grows with the body, which must be kept and read
	logConnectMemory(t, connect, "after one request at a time")

	for _, load := range []struct {
		clients int
		prompt  string
	}{{32, small}, {8, large}} {
		var clients sync.WaitGroup
		for range load.clients {
			clients.Go(func() {
				for range 10 {
					if _, err := c.timeChat(connectURL, "", load.prompt, 50); err != nil {
						t.Error(err)
					}
				}
			})
		}
		clients.Wait()
		logConnectMemory(t, connect, fmt.Sprintf("after %d parallel streams with prompts of %d bytes", load.clients, len(load.prompt)))
	}
}

// addedLatency asks the entry node and connect in turn for a response of one token, and compares the medians.
func (c *exposedCluster) addedLatency(t *testing.T, key, prompt string) time.Duration {
	const warmUp, rounds = 50, 500
	entry, _ := c.entryNode(connectURL)
	if entry == nil {
		t.Fatal("connect has no entry node")
	}
	measure := func(url, key string) time.Duration {
		took, err := c.timeChat(url, key, prompt, 1)
		if err != nil {
			t.Fatal(err)
		}
		return took
	}
	var direct, through []time.Duration
	for range warmUp + rounds {
		direct = append(direct, measure(exposedURL(entry), key))
		through = append(through, measure(connectURL, ""))
	}
	median := func(all []time.Duration) time.Duration {
		return slices.Sorted(slices.Values(all[warmUp:]))[rounds/2].Round(time.Microsecond)
	}
	added := median(through) - median(direct)
	t.Logf("a prompt of %d bytes, medians of %d: %v directly, %v through connect, which adds %v",
		len(prompt), rounds, median(direct), median(through), added)
	return added
}

// timeChat returns how long the laptop waits for the end of a streamed response.
func (c *exposedCluster) timeChat(url, key, prompt string, tokens int) (time.Duration, error) {
	body := fmt.Sprintf(`{"model":"m","messages":[{"role":"user","content":"%s"}],"options":{"num_predict":%d}}`, prompt, tokens)
	r, err := http.NewRequest(http.MethodPost, url+"/api/chat", strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Content-Type", "application/json")
	if key != "" {
		r.Header.Set("Authorization", "Bearer "+key)
	}
	began := time.Now()
	resp, err := c.laptop.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	stream, err := io.ReadAll(resp.Body)
	took := time.Since(began)
	if err == nil && readTurn(string(stream)).End != "text" {
		err = fmt.Errorf("chat at %s: %d %s", url, resp.StatusCode, stream)
	}
	return took, err
}

// logConnectMemory prints the resident memory, for the manual.
// What is not anonymous is the program's file, which Linux can page out.
func logConnectMemory(t *testing.T, connect *program, when string) {
	status := contentOf(t, fmt.Sprintf("/proc/%d/status", connect.Process.Pid))
	megabytes := func(field string) float64 {
		match := regexp.MustCompile(field + `:\s+(\d+) kB`).FindSubmatch(status)
		if match == nil {
			t.Fatalf("the process has no %s:\n%s", field, status)
		}
		kibibytes, _ := strconv.Atoi(string(match[1])) // digits, as the pattern says
		return float64(kibibytes) * 1024 / 1e6
	}
	peak := megabytes("VmHWM")
	t.Logf("%s: %.1f MB resident, of which %.1f MB are anonymous; the peak was %.1f MB", when, megabytes("VmRSS"), megabytes("RssAnon"), peak)
}
