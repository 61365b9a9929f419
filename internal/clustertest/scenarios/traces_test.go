package scenarios

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	common "go.opentelemetry.io/proto/otlp/common/v1"
	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// spanTree returns a line for each span below a parent: its machine, its name and its attributes.
func spanTree(data *otlp.TracesData, trace, parent, indent string) (text string) {
	hosts, children := map[*otlp.Span]string{}, []*otlp.Span{}
	for _, r := range data.ResourceSpans {
		host := slices.IndexFunc(r.Resource.Attributes, func(a *common.KeyValue) bool { return a.Key == "host.name" })
		for _, s := range r.ScopeSpans[0].Spans {
			if hex.EncodeToString(s.TraceId) == trace && hex.EncodeToString(s.ParentSpanId) == parent {
				hosts[s], children = r.Resource.Attributes[host].Value.GetStringValue(), append(children, s)
			}
		}
	}
	slices.SortFunc(children, func(a, b *otlp.Span) int { return cmp.Compare(a.StartTimeUnixNano, b.StartTimeUnixNano) })
	for _, s := range children {
		text += fmt.Sprintf("%s%s: %s (%v)", indent, hosts[s], s.Name, time.Duration(s.EndTimeUnixNano-s.StartTimeUnixNano))
		for _, a := range s.Attributes {
			text += " " + a.Key + "=" + strings.Trim(fmt.Sprint(a.Value.Value), "&{}")
		}
		text += "\n" + spanTree(data, trace, hex.EncodeToString(s.SpanId), indent+"  ")
	}
	return text
}

// traced sends the node's traces to the host collector.test.
func traced(s *clustertest.Setup) {
	s.Config.Telemetry.Traces.Endpoint = "http://collector.test:4318"
	s.Config.Telemetry.Traces.Headers = map[string]string{"X-Key": "hush"}
}

func TestOneTraceFollowsAPromptPastAKilledNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var mu sync.Mutex
		var received []byte // protobuf messages in a row are one message
		c.Serve(c.Net.AddHost("collector.test"), ":4318", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			if err == nil && r.URL.Path == "/v1/traces" && r.Header.Get("X-Key") == "hush" {
				mu.Lock()
				defer mu.Unlock()
				received = append(received, body...)
			}
		}))
		nodes := c.Start(3, traced, tokenGap(time.Millisecond), weighted(map[string]float64{"c": 1e-9}), clustertest.Only("a", clustertest.Models()))
		entry, first := nodes[0], nodes[1]
		c.Load("m", nodes[1:]...)
		first.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, After: 5}) // so that the response cannot end before its node does

		const trace, parent = "0123456789abcdef0123456789abcdef", "0123456789abcdef"
		p := clienttest.NewPrompt("traced", "/api/chat", "m", "hush", 20, true)
		asked := send(t, entry, p.ID, p.Path, p.Body, "Traceparent", "00-"+trace+"-"+parent+"-01")
		c.AwaitWithin(atOnce, "five tokens", func() bool { return requests(t, entry)[p.ID].Pieces == 5 })
		first.Kill()
		if r := expect(t, 200, asked.wait()); !strings.Contains(r.Body, `"done":true`) {
			t.Fatal(r)
		}

		time.Sleep(time.Second + atOnce) // nodes send their spans once a second
		mu.Lock()
		spans := slices.Clone(received)
		mu.Unlock()
		var data otlp.TracesData
		if err := proto.Unmarshal(spans, &data); err != nil {
			t.Fatal(err)
		}
		want := regexp.MustCompile(`^a: POST /api/chat .*status_code=200 ollamamax.resumes=1.*
  a: queue .*
  a: chat m .*gen_ai.operation.name=chat gen_ai.request.model=m ollamamax.node=b gen_ai.provider.name=ollama .*error.type=failed
  a: resume .*from=b .*after_tokens=5 .*to=c
(  c: POST .*
)*  a: chat m .*node=c .*gen_ai.usage.input_tokens=\d+ .*gen_ai.usage.output_tokens=15 .*time_to_first_chunk=\S+
    c: POST .*status_code=200.*
$`)
		if tree := spanTree(&data, trace, parent, ""); !want.MatchString(tree) {
			t.Errorf("the trace is\n%s", tree)
		}
		settings := entry.Ask("GET", "/api/v1/config", "").Body
		if strings.Contains(string(spans)+settings+entry.Log(), "hush") || !strings.Contains(settings, "X-Key") {
			t.Errorf("the prompt or the collector's key is in the spans, the log or the settings: %s", settings)
		}
	})
}

func TestACollectorThatHangsHarmsNeitherPromptsNorTheStop(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		collector, err := c.Net.AddHost("collector.test").Listen("tcp", ":4318") // the host accepts connections, and nobody reads them
		if err != nil {
			t.Fatal(err)
		}
		defer collector.Close()
		n := c.Start(1, traced)[0]
		for range 400 { // three batches of spans
			if took := expect(t, 200, n.Generate("m", "hello")).Took; took > atOnce {
				t.Fatalf("a prompt took %v", took)
			}
		}
		began := time.Now()
		n.Stop()
		if took := time.Since(began); took > time.Second+atOnce { // the last spans get a second
			t.Errorf("the stop took %v", took)
		}
		if logLines(n.Log(), "cannot send traces", "collector.test:4318", "no response") == 0 {
			t.Error("the log does not name the collector")
		}
	})
}
