package e2e

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func promtool(t *testing.T, input string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), debianProgram(t, "promtool"), args...)
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %v: %v\n%s", args, err, out)
	}
}

func deployed(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../deploy/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// startPrometheus runs Prometheus with the files of deploy/prometheus, and returns a function that runs a query. Only the addresses differ,
// and the times, unless OLLAMAMAX_FIGURES is set.
func startPrometheus(t *testing.T, c testCluster, key string) func(query string) []gjson.Result {
	t.Helper()
	dir, addr := t.TempDir(), freeAddr(t)
	var targets []string
	for _, m := range c {
		targets = append(targets, `"`+m.api+`"`)
	}
	config := regexp.MustCompile(`targets: .*`).ReplaceAllString(deployed(t, "prometheus/prometheus.yml"), "targets: ["+strings.Join(targets, ", ")+"]")
	alerts := deployed(t, "prometheus/alerts.yml")
	if !quiet {
		config, alerts = strings.ReplaceAll(config, "15s", "1s"), strings.Replace(alerts, "for: 2m", "for: 2s", 1) // NodeDown is the first
	}
	for name, text := range map[string]string{"prometheus.yml": config, "alerts.yml": alerts, "ollamamax.key": key} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	start(t, nil, debianProgram(t, "prometheus"), "--config.file", filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addr)
	eventually(t, "Prometheus is ready", func() bool { return responds("http://" + addr + "/-/ready") })
	return func(query string) []gjson.Result {
		t.Helper()
		code, text := ask(t, "GET", "http://"+addr+"/api/v1/query?query="+url.QueryEscape(query), "")
		if code != 200 {
			t.Fatalf("%s: %d %s", query, code, text)
		}
		return gjson.Get(text, "data.result").Array()
	}
}

func TestAlertsFireForFaultsAndNotForSlowness(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	promtool(t, "", "test", "rules", "testdata/alerts.yml")
}

func TestPrometheusFiresAndResolvesNodeDown(t *testing.T) {
	testenv.Tier(t, "e2e")
	debianProgram(t, "prometheus")
	besideOthers(t)
	var all testCluster
	for _, name := range []string{"a", "b", "c"} {
		m := tuned(t, name, "access: {mode: required}\nmodels: {"+quietModels+"}\n", "-model", "m", "-slots", "1", "-first-token", "2s")
		if all = append(all, m); name == "a" {
			m.start(t)
		} else {
			m.start(t, "--join", newToken(t, all[0]))
		}
		m.up(t)
	}
	a, b, c := all[0], all[1], all[2]
	eventually(t, "three voters", func() bool {
		_, text := ask(t, "GET", a.url+"/api/v1/cluster/status", "")
		return gjson.Get(text, "voters").Int() == 3
	})

	// The key comes from the command in the example. It is needed, and it can only read.
	command := regexp.MustCompile(`ollamamax (key create .*) >`).FindStringSubmatch(deployed(t, "prometheus/prometheus.yml"))[1]
	create := exec.CommandContext(t.Context(), binary, strings.Fields(command+" --api "+a.url)...)
	create.Env = append(os.Environ(), "HOME="+homeDir(t))
	key, err := create.Output()
	if err != nil {
		t.Fatal(err)
	}
	const prompt = `{"model":"m","prompt":"hello","options":{"num_predict":8}}`
	expect := func(t *testing.T, want int, method, path, body string, header ...string) string {
		t.Helper()
		code, text := ask(t, method, a.url+path, body, header...)
		if code != want {
			t.Fatalf("%s %s: %d %s", method, path, code, text)
		}
		return text
	}
	expect(t, 401, "GET", "/metrics", "")
	expect(t, 403, "POST", "/api/generate", prompt, "Authorization", "Bearer "+strings.TrimSpace(string(key)))

	query := startPrometheus(t, all, string(key))
	await := func(q string) {
		t.Helper()
		for end := time.Now().Add(patience); len(query(q)) == 0; time.Sleep(200 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("no result: %s\nthere is: %v", q, query(`{__name__=~"up|ALERTS|ollamamax_(fault|prompts_total|tokens_total)"}`))
			}
		}
	}
	await(`sum(ollamamax_machine_serving) == 9`)

	// Slow engines with a queue, an impatient client, and a drained machine that loses its power.
	prompts := map[string]func(*testing.T){}
	for i := range 6 {
		prompts[fmt.Sprint("prompt ", i)] = func(t *testing.T) { expect(t, 200, "POST", "/api/v1/generate", prompt) }
	}
	atOnce(t, prompts)
	expect(t, 504, "POST", "/api/v1/generate", prompt, "X-Deadline", "100ms")
	expect(t, 404, "POST", "/api/v1/generate", `{"model":"none","prompt":"hello"}`)
	for _, q := range []string{
		`prompts_total{result="answered"} == 6`, `prompts_total{result="left"} == 1`, `prompts_total{result="refused"} == 1`,
		`tokens_total{kind="output"} == 48`, `first_token_seconds_sum >= 12`, `queue_wait_seconds_sum > 0`, `access_refused_total == 2`,
	} {
		await("ollamamax_" + q)
	}
	expect(t, 200, "POST", "/api/v1/nodes/c/drain", "")
	await(`sum(ollamamax_machine_drained{machine="c"}) == 3`)
	c.kill()
	await(`count_over_time(ollamamax_fault{class="node_dead", machine="c"}[5m]) >= 4`)
	// On a very busy machine, scrapes may time out, and memory may really be short.
	if raised := query(`last_over_time(ALERTS{alertname!="ClusterDown", class!~"out_of_memory|disk_full|overheating"}[1h])`); len(raised) > 0 {
		t.Errorf("nothing is wrong, and these alerts began: %v", raised)
	}
	c.start(t)
	await(`sum(ollamamax_machine_up) == 9`)

	b.kill()
	since := time.Now()
	await(`ALERTS{alertname="NodeDown", alertstate="firing", machine="b"}`)
	t.Logf("NodeDown fired %.0f s after the kill", time.Since(since).Seconds())
	if firing := query(`ALERTS{alertstate="firing"}`); len(firing) != 1 {
		t.Errorf("one dead machine should be one alert: %v", firing)
	}

	// Now every panel has something to show.
	for _, q := range gjson.Get(deployed(t, "grafana/dashboard.json"), "panels.#.targets.#.expr|@flatten").Array() {
		await("(" + strings.NewReplacer("$job", "ollamamax", "$__rate_interval", "10m").Replace(q.Str) + ") >= 0") // which NaN is not
	}
	promtool(t, expect(t, 200, "GET", "/api/v1/metrics", ""), "check", "metrics")

	b.start(t)
	since = time.Now()
	await(`absent(ALERTS{alertname="NodeDown"}) and on () sum(up) == 3`)
	t.Logf("NodeDown was resolved %.0f s after the start", time.Since(since).Seconds())

	for _, m := range all {
		fault(t, m, `{"kind":"error500"}`)
	}
	ask(t, "POST", a.url+"/api/v1/generate", prompt)
	await(`sum(ollamamax_prompts_total{result="failed"}) == 1`)
}
