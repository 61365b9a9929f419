package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// renderChart runs `helm template` on the packaged chart, which needs no cluster.
func renderChart(c *containerTools, release, values string) (string, error) {
	helm := filepath.Join(fieldDir(c.t), "../helm/helm")
	return c.run("cat >values.yaml <<'END'\n" + values + "\nEND\n" + helm + " template " + release + " " + chartFile + " -f values.yaml")
}

// chartObjects renders the release "lab" in the namespace "ai", and returns the last object of each kind. It checks the metadata of all.
func chartObjects(c *containerTools, values string) map[string]gjson.Result {
	c.t.Helper()
	text, err := renderChart(c, "lab --namespace ai", values)
	if err != nil {
		c.t.Fatal(text, err)
	}
	file := filepath.Join(c.t.TempDir(), "all.yaml")
	outputOf(c.t, "touch", file)
	appendTo(c.t, file, text)

	objects := map[string]gjson.Result{}
	for _, object := range yamlFile(c.t, file) {
		objects[object.Get("kind").Str] = object
		metadata := object.Get("metadata")
		if metadata.Get("namespace").Str != "ai" || metadata.Get(`labels.app\.kubernetes\.io/instance`).Str != "lab" {
			c.t.Errorf("got the metadata %s, want the release's namespace and labels", metadata)
		}
	}
	return objects
}

func TestFieldChartRefusesWrongValues(t *testing.T) {
	testenv.Tier(t, "e2e")
	c := newContainerTools(t)
	for values, want := range map[string]string{
		"replicas: -1":                           "/replicas",
		"replicaCount: 3":                        "'replicaCount' not allowed",
		"gpu: {vendor: intel}":                   "'none', 'nvidia', 'amd'",
		"gpu: {vendor: amd, count: 0}":           "/gpu/count",
		"storage: {size: 100GB}":                 "/storage/size",
		"stopGraceSeconds: 10m":                  "/stopGraceSeconds",
		"models: llama3.2":                       "/models",
		"models: [llama 3]":                      `models has "llama 3"`,
		"config: {engine: {memroy: 8GB}}":        "config.engine.memroy is not a setting",
		"config: {models: [llama3.2]}":           "config.models is not a setting",
		"config: {api: {listen: ':80'}}":         "config.api.listen is managed by the chart",
		"ollama: {env: {OLLAMA_HOST: ':1'}}":     "ollama.env.OLLAMA_HOST is managed by the chart",
		"ollama: {env: {OLLAMA_MODELS: /m}}":     "ollama.env.OLLAMA_MODELS is managed by the chart",
		"ingress: {enabled: true}":               "needs ingress.host",
		"httpRoute: {enabled: true}":             "needs httpRoute.parentRefs",
		"httpRoute: {timeout: never}":            "/httpRoute/timeout",
		"ingress: {host: a.*.com}":               "/ingress/host",
		"service: {nodePort: 31435}":             "needs the service.type",
		"storage: {existingClaim: own}":          "is for one pod",
		"fullnameOverride: a.b":                  "cannot name the pods",
		"podLabels: {app.kubernetes.io/name: a}": "podLabels cannot set",
		"serviceMonitor: {enabled: true}":        "needs serviceMonitor.keySecret",
	} {
		if text, err := renderChart(c, "ollamamax", values); err == nil || !strings.Contains(text, want) {
			t.Errorf("%s: %v, and no %q in:\n%.500s", values, err, want, text)
		}
	}
}

func TestFieldChartAppliesItsValues(t *testing.T) {
	testenv.Tier(t, "e2e")
	c := newContainerTools(t)
	objects := chartObjects(c, `
replicas: 2
gpu: {vendor: amd, count: 2}
ollama: {image: {tag: 1.2.3}, env: {OLLAMA_CONTEXT_LENGTH: 1048576}, resources: {limits: {memory: 8Gi}}}
storage: {size: 1Ti, className: fast}
nodeSelector: {gpu: "yes"}
tolerations: [{key: gpu, operator: Exists}]
models: [llama3.2, "hf.co/user/Model-GGUF:Q4_K_M"]
config: {models: {replicas: all, disk_reserve_bytes: 5000000000}, gateway: {queue: {max: 1048576}}}
stopGraceSeconds: 3600
envFrom: [{secretRef: {name: webhook}}]
serviceMonitor: {enabled: true, keySecret: viewer}`)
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

func TestFieldChartAppliesTheUsualValues(t *testing.T) {
	testenv.Tier(t, "e2e")
	objects := chartObjects(newContainerTools(t), `
nameOverride: llm
commonLabels: {team: ai}
podLabels: {tier: gpu}
podAnnotations: {scrape: "true"}
affinity: {nodeAffinity: {}}
topologySpreadConstraints: [{topologyKey: zone}]
priorityClassName: high
serviceAccountName: own
podSecurityContext: {runAsNonRoot: false, runAsUser: 0}
extraEnv: [{name: A, value: b}]
extraVolumes: [{name: extra, emptyDir: {}}]
extraVolumeMounts: [{name: extra, mountPath: /extra}]
ollama: {image: {pullPolicy: Always}}
service: {type: LoadBalancer, port: 80, nodePort: 31435, labels: {a: b}, annotations: {c: d}, loadBalancerSourceRanges: [10.0.0.0/8]}
ingress: {enabled: true, host: "*.example.com"}
httpRoute: {enabled: true, parentRefs: [{name: public}], hostnames: ["*.example.com"]}`)

	const pod = "spec.template.spec."
	for _, check := range []struct{ kind, path, want string }{
		{"StatefulSet", "spec.selector.matchLabels|@ugly", `{"app.kubernetes.io/name":"lab-llm"}`},
		{"StatefulSet", "spec.volumeClaimTemplates.0.metadata|@ugly", `{"name":"data"}`},
		{"StatefulSet", "spec.template.metadata.[labels.team,labels.tier,annotations.scrape]", `["ai","gpu","true"]`},
		{"StatefulSet", pod + "[affinity.nodeAffinity,priorityClassName,serviceAccountName]", `[{},"high","own"]`},
		{"StatefulSet", pod + "topologySpreadConstraints.#.topologyKey", `["zone"]`},
		{"StatefulSet", pod + "securityContext.[runAsNonRoot,runAsUser,fsGroup]", "[false,0,65532]"},
		{"StatefulSet", pod + "containers.0.[env.1.name,volumeMounts.2.name]", `["A","extra"]`},
		{"StatefulSet", pod + "initContainers.0.imagePullPolicy", "Always"},
		{"Service", "metadata.[labels.team,labels.a,annotations.c]", `["ai","b","d"]`},
		{"Service", "spec.[ports.0.port,ports.0.nodePort,loadBalancerSourceRanges.0]", `[80,31435,"10.0.0.0/8"]`},
		{"Ingress", "spec.rules.0.host", "*.example.com"},
		{"HTTPRoute", "spec.[parentRefs.0.name,hostnames.0]", `["public","*.example.com"]`},
		{"HTTPRoute", "spec.rules.0.[backendRefs.0.name,backendRefs.0.port,timeouts.request]", `["lab-llm",80,"0s"]`},
		{"PodDisruptionBudget", "spec.unhealthyPodEvictionPolicy", "AlwaysAllow"},
	} {
		if got := objects[check.kind].Get(check.path).String(); got != check.want {
			t.Errorf("%s of the %s is %s, want %s", check.path, check.kind, got, check.want)
		}
	}
}

func TestFieldChartAcceptsTheValuesOfThePreviousRelease(t *testing.T) {
	testenv.Tier(t, "e2e")
	c := newContainerTools(t)
	objects := chartObjects(c, outputOf(t, "git", "show", previousRelease+":deploy/helm/ollamamax/values.yaml"))
	want := "localhost/ollamamax:" + yamlFile(t, "../deploy/helm/ollamamax/Chart.yaml")[0].Get("appVersion").Str
	if got := objects["StatefulSet"].Get("spec.template.spec.containers.0.image").Str; got != want {
		t.Errorf("got the image %s, want %s", got, want)
	}
}

func TestTheChartsReadmeHasEveryValue(t *testing.T) {
	testenv.Tier(t, "e2e")
	readme := string(contentOf(t, "../deploy/helm/ollamamax/README.md"))
	for name, value := range yamlFile(t, "../deploy/helm/ollamamax/values.yaml")[0].Map() {
		if strings.Contains(readme, "`"+name+"`") {
			continue
		}
		if len(value.Map()) == 0 {
			t.Errorf("the chart's README lacks the value %s", name)
		}
		for field := range value.Map() {
			if !strings.Contains(readme, "`"+name+"."+field+"`") {
				t.Errorf("the chart's README lacks the value %s.%s", name, field)
			}
		}
	}
}
