package node_test

import (
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/goccy/go-yaml"
	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

var update = flag.Bool("update", false, "rewrite the generated reference and the recorded schema names")

type declaredMetric struct {
	kind, help string
	labels     []string
}

// declaredMetrics returns a node's metrics by name, also those that have no series yet.
func declaredMetrics(t *testing.T, n *clustertest.Node) map[string]declaredMetric {
	t.Helper()
	families, err := n.Process().Metrics().Gather()
	if err != nil {
		t.Fatal(err)
	}
	descs := make(chan *prometheus.Desc, 1000)
	n.Process().Metrics().Describe(descs)
	close(descs)
	all := map[string]declaredMetric{}
	for d := range descs {
		parts := regexp.MustCompile(`fqName: "(\w+)", help: (".*"), unit: .* constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}`).FindStringSubmatch(d.String())
		if parts == nil {
			t.Fatal("not understood: ", d)
		}
		name, m := parts[1], declaredMetric{kind: "gauge"}
		if strings.HasPrefix(name, "go_") || strings.HasPrefix(name, "process_") {
			continue
		}
		if m.help, err = strconv.Unquote(parts[2]); err != nil || !strings.HasPrefix(name, "ollamamax_") {
			t.Fatal(d, err)
		}
		m.labels = submatches(`(\w+)(?:="[^"]*")?`, parts[3]+","+parts[4])
		if strings.HasSuffix(name, "_total") {
			m.kind = "counter"
		}
		for _, f := range families {
			if f.GetName() == name {
				m.kind = strings.ToLower(f.GetType().String())
			}
		}
		all[name] = m
	}
	return all
}

// submatches returns the first group of each match.
func submatches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	return found
}

func repositoryFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestMetricsAreThoseOfTheReference(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		const file = "docs/reference/metrics.md"
		text := "# Metrics\n\n<!-- Generated from the code by `go test ./internal/node -run Reference -update`. -->\n\n" +
			"Each node serves these at `/metrics`, with Go's usual `go_` and `process_` metrics. An API key with the role `viewer` can read them.\n" +
			"`deploy/` has a [configuration for Prometheus](../../deploy/prometheus/prometheus.yml), [alerts](../../deploy/prometheus/alerts.yml), and a [dashboard](../../deploy/grafana/dashboard.json) for Grafana.\n\n" +
			"- A request is counted on its entry node. Use `sum` for the whole cluster.\n" +
			"- Every node reports all nodes and faults as it sees them. Use `max by (machine)`.\n" +
			"- No label value comes from a client. For usage by user and model, run `ollamamax usage`.\n\n" +
			"| name | type | labels | meaning |\n|---|---|---|---|\n"
		all := declaredMetrics(t, c.Add(ownModel))
		for _, name := range slices.Sorted(maps.Keys(all)) {
			text += fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, all[name].kind, strings.Join(all[name].labels, ", "), all[name].help)
		}
		if *update {
			if err := os.WriteFile("../../"+file, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if diff := cmp.Diff(repositoryFile(t, file), text); diff != "" {
			t.Errorf("people's dashboards rely on %s; if you mean this change, run the test with -update:\n%s", file, diff)
		}
	})
}

// Prometheus takes a misspelled metric, label or value without a word, and the alert never fires.
func TestAlertsAndDashboardUseOnlyMetricsThatExist(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		series := map[string]declaredMetric{"up": {}}
		for name, m := range declaredMetrics(t, c.Add(ownModel)) {
			if m.kind == "histogram" {
				series[name+"_sum"], series[name+"_count"] = m, m
				name, m.labels = name+"_bucket", append(slices.Clip(m.labels), "le")
			}
			series[name] = m
		}
		classes := submatches(`FaultClass = "(\w+)"`, repositoryFile(t, "internal/cluster/fault.go"))
		check := func(query, shown string) {
			selectors := regexp.MustCompile(`\b(ollamamax_\w+|up)\b(\{[^}]*\})?`).FindAllStringSubmatch(query, -1)
			if len(selectors) == 0 {
				t.Errorf("no metric in %q", query)
			}
			labels := []string{"job"}
			for _, selector := range selectors {
				m, ok := series[selector[1]]
				if !ok {
					t.Errorf("there is no metric %s", selector[1])
				}
				labels = append(labels, m.labels...)
				for _, matcher := range regexp.MustCompile(`(\w+)[=!~]+"([^"]*)"`).FindAllStringSubmatch(selector[2], -1) {
					label, values := matcher[1], submatches(`(\w+)`, m.help)
					if label == "class" {
						values = classes
					}
					for value := range strings.SplitSeq(matcher[2], "|") {
						if label != "job" && !(slices.Contains(m.labels, label) && slices.Contains(values, value)) {
							t.Errorf("%s has no %s=%q", selector[1], label, value)
						}
					}
				}
			}
			grouped := strings.Join(submatches(`\b(?:by|on) ?\(([^)]*)\)`, query), ",")
			for _, label := range slices.Concat(submatches(`(\w+)`, grouped), submatches(`(?:\{\{|\$labels\.)(\w+)`, shown)) {
				if !slices.Contains(labels, label) {
					t.Errorf("no metric has the label %s in %q", label, query)
				}
			}
		}
		alerts, err := yaml.YAMLToJSON([]byte(repositoryFile(t, "deploy/prometheus/alerts.yml")))
		dashboard := repositoryFile(t, "deploy/grafana/dashboard.json")
		rules, targets := gjson.GetBytes(alerts, "groups.#.rules|@flatten").Array(), gjson.Get(dashboard, "panels.#.targets|@flatten").Array()
		if err != nil || !gjson.Valid(dashboard) || len(rules) == 0 || len(targets) == 0 {
			t.Fatalf("%d rules, %d queries in the dashboard: %v", len(rules), len(targets), err)
		}
		for _, q := range slices.Concat(rules, targets) {
			check(q.Get("expr").Str, q.Get("annotations").Raw+q.Get("legendFormat").Str)
		}
		check(gjson.Get(dashboard, `templating.list.#(name=="job").query`).Str, "")
	})
}

func TestClientsCannotAddSeriesToTheMetrics(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add(ownModel)
		// round sends a new word in every place of every route, and returns the series about requests.
		round := func() []string {
			for pattern := range access.Permissions {
				word := "invented" + strings.ToLower(rand.Text())
				path := regexp.MustCompile(`\{\w+\}`).ReplaceAllString(pattern[strings.Index(pattern, "/"):], word)
				if strings.HasSuffix(path, "/") {
					path += word
				}
				for _, method := range []string{"GET", "POST", "DELETE", word} {
					model := word
					if path == "/api/pull" {
						model += "?" // not a name, so that no registry is asked
					}
					r, err := http.NewRequestWithContext(t.Context(), method, n.URL()+path+"?path="+word, strings.NewReader(fmt.Sprintf(`{"model":%q,"prompt":%[1]q}`, model)))
					if err != nil {
						t.Fatal(err)
					}
					r.Header = http.Header{"Content-Type": {"application/json"}, "User-Agent": {word}, "X-Request-Id": {word}, "Authorization": {word}}
					resp, err := n.HTTP().Do(r)
					if err != nil {
						t.Fatal(err)
					}
					_, _ = io.Copy(io.Discard, resp.Body)
					resp.Body.Close()
				}
			}
			synctest.Wait()
			_, text := call(t, n, "GET", "/metrics", "", nil)
			if !strings.Contains(text, "ollamamax_requests_in_flight 0") {
				t.Fatal("requests that have ended count as running: ", submatches(`(?m)^(ollamamax_requests_in_flight.*)`, text))
			}
			if lines := submatches(`(.*invented.*)`, text); lines != nil {
				t.Fatal("a client's word is in the metrics: ", lines)
			}
			// Faults and figures of the machine come and go by themselves.
			return slices.DeleteFunc(submatches(`(?m)^(ollamamax_.*) `, text), func(s string) bool { return strings.Contains(s, "machine=") })
		}
		first := round()
		if !slices.Contains(first, `ollamamax_requests_total{code="404",route="/api/generate"}`) {
			t.Fatal("the requests were not counted as expected: ", submatches(`(ollamamax_requests_total.*)`, strings.Join(first, "\n")))
		}
		if diff := cmp.Diff(first, round()); diff != "" {
			t.Error("other words gave other series:\n", diff)
		}
	})
}
