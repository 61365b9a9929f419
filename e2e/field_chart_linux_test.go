package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

// renderChart runs `helm template` on the packaged chart, which needs no cluster.
func renderChart(c *containerTools, release, values string) (string, error) {
	helm := filepath.Join(fieldDir(c.t), "../helm/helm")
	return c.run("cat >values.yaml <<'END'\n" + values + "\nEND\n" + helm + " template " + release + " " + chartFile + " -f values.yaml")
}

func TestFieldChartRefusesWrongValues(t *testing.T) {
	c := newContainerTools(t)
	for values, want := range map[string]string{
		"replicas: -1":                       "/replicas",
		"replicaCount: 3":                    "'replicaCount' not allowed",
		"gpu: {vendor: intel}":               "'none', 'nvidia', 'amd'",
		"gpu: {vendor: amd, count: 0}":       "/gpu/count",
		"storage: {size: 100GB}":             "/storage/size",
		"stopGraceSeconds: 10m":              "/stopGraceSeconds",
		"models: llama3.2":                   "/models",
		"models: [llama 3]":                  `models has "llama 3"`,
		"config: {engine: {memroy: 8GB}}":    "config.engine.memroy is not a setting",
		"config: {models: [llama3.2]}":       "config.models is not a setting",
		"config: {api: {listen: ':80'}}":     "config.api.listen is managed by the chart",
		"ollama: {env: {OLLAMA_HOST: ':1'}}": "ollama.env.OLLAMA_HOST is managed by the chart",
		"ollama: {env: {OLLAMA_MODELS: /m}}": "ollama.env.OLLAMA_MODELS is managed by the chart",
		"ingress: {enabled: true}":           "needs ingress.host",
		"serviceMonitor: {enabled: true}":    "needs serviceMonitor.keySecret",
	} {
		if text, err := renderChart(c, "ollamamax", values); err == nil || !strings.Contains(text, want) {
			t.Errorf("%s: %v, and no %q in:\n%.500s", values, err, want, text)
		}
	}
}

func TestFieldChartAppliesItsValues(t *testing.T) {
	c := newContainerTools(t)
	text, err := renderChart(c, "lab", `
replicas: 2
gpu: {vendor: amd, count: 2}
ollama: {image: {tag: 1.2.3}, env: {OLLAMA_CONTEXT_LENGTH: 1048576}, resources: {limits: {memory: 8Gi}}}
storage: {size: 1Ti, className: fast}
nodeSelector: {gpu: "yes"}
tolerations: [{key: gpu, operator: Exists}]
models: [llama3.2, "hf.co/user/Model-GGUF:Q4_K_M"]
config: {models: {replicas: all, disk_reserve_bytes: 5000000000}, context: {models: {"qwen3:8b": 1048576}}}
stopGraceSeconds: 3600
envFrom: [{secretRef: {name: webhook}}]
serviceMonitor: {enabled: true, keySecret: viewer}`)
	if err != nil {
		t.Fatal(text, err)
	}
	file := filepath.Join(c.home, "all.yaml")
	outputOf(t, "touch", file)
	appendTo(t, file, text)
	objects := map[string]gjson.Result{}
	for _, object := range yamlFile(t, file) {
		objects[object.Get("kind").Str] = object
	}
	const pod = "spec.template.spec."
	for _, check := range []struct{ kind, path, want string }{
		{"StatefulSet", "metadata.name", "lab-ollamamax"},
		{"StatefulSet", pod + "initContainers.0.image", "ollama/ollama:1.2.3-rocm"},
		{"StatefulSet", pod + "initContainers.0.resources.limits|@ugly", `{"amd.com/gpu":2,"memory":"8Gi"}`},
		{"StatefulSet", pod + "initContainers.0.env.2.value", "1048576"},
		{"StatefulSet", pod + "nodeSelector.gpu", "yes"},
		{"StatefulSet", pod + "tolerations.0.key", "gpu"},
		{"StatefulSet", pod + "terminationGracePeriodSeconds", "3635"},
		{"StatefulSet", "spec.volumeClaimTemplates.0.spec.storageClassName", "fast"},
		{"StatefulSet", pod + "containers.0.envFrom.0.secretRef.name", "webhook"},
		{"Secret", `metadata.annotations.helm\.sh/resource-policy`, "keep"},
		{"ServiceMonitor", "spec.endpoints.0.authorization.credentials.name", "viewer"},
	} {
		if got := objects[check.kind].Get(check.path).String(); got != check.want {
			t.Errorf("%s of the %s is %s, want %s", check.path, check.kind, got, check.want)
		}
	}

	settings := objects["ConfigMap"].Get(`data.config\.yaml`).Str
	if !strings.Contains(settings, "- lab-ollamamax-1\n") || strings.Contains(settings, "lab-ollamamax-2") {
		t.Errorf("the founders are not the two pods:\n%s", settings)
	}
	secret := objects["Secret"].Get("stringData.secret").Str
	c.must("cat >config.yaml <<'END'\n" + settings + "\nEND\nCLUSTER_SECRET=" + secret + " " + binary + " config check config.yaml")
}
