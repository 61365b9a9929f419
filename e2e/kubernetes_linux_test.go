package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// TestRealKubernetes follows docs/containers.md in a private Kubernetes. Each subtest has its own namespace, and can run alone.
func TestRealKubernetes(t *testing.T) {
	k := newPrivateKubernetes(t)
	t.Run("Scale", k.installsScalesAndReplacesAPod)
	t.Run("RollingUpdate", k.updatesWithoutLosingARequest)
	t.Run("From0.5.0", k.upgradesTheOldManifest)
	t.Run("OnePod", k.startsWithOnePodAndBadModels)
}

const (
	readSecret   = "kubectl get secret ollamamax -o jsonpath={.data.secret}"
	readFounders = `kubectl get configmap ollamamax-config -o 'jsonpath={.data.config\.yaml}' | grep -c 'ollamamax-[0-9]'`
	changeValues = "helm upgrade ollamamax " + chartFile + " --reset-then-reuse-values "
)

func (k *privateKubernetes) installsScalesAndReplacesAPod(t *testing.T) {
	u := k.newUser(t, fmt.Sprintf("config: {models: {mirror: %q}}\n", k.mirror))
	weights := slices.MaxFunc(k.model.Blobs, func(a, b manifest.Blob) int { return cmp.Compare(a.Size, b.Size) })
	before := k.registry.Sent(weights.Digest)
	u.followSection(helmInstall)
	id := u.formed(3)
	secret := u.must(readSecret)
	u.awaitReplicas(2)
	u.prompt("llama3.2")

	scale := steps(t, "containers.md", helmScale)
	u.follow(scale[:2])
	u.formed(5)
	t.Log("only the last pod has the model \"last\"")
	const createLast = "cd /tmp && cat >last.gguf && echo FROM ./last.gguf >Modelfile && ollama create last"
	u.must("kubectl exec -i ollamamax-4 -c ollama -- sh -c '" + createLast + "' <" + filepath.Join(engineDir(t), "noise.gguf"))
	patiently(t, "the cluster lists it", func() bool { return u.ask("models").Get(`models.#(name=="last:latest")`).Exists() })
	u.follow(scale[2:])
	u.formed(2)
	u.prompt("last")
	u.awaitReplicas(2)

	u.must("kubectl delete pod ollamamax-0")
	patiently(t, "the pod is back", func() bool { return u.ask("status").Get("cluster_id").Exists() })
	if u.formed(2) != id || u.must(readSecret) != secret || u.must(readFounders) != "3" {
		t.Error("the cluster, its secret or its founders have changed")
	}
	u.must("kubectl exec ollamamax-0 -- ollamamax key create second") // needs the quorum
	u.prompt("llama3.2")
	if sent := k.registry.Sent(weights.Digest) - before; sent != weights.Size {
		t.Errorf("the registry has sent %d bytes of a file of %d", sent, weights.Size)
	}
}

func (k *privateKubernetes) updatesWithoutLosingARequest(t *testing.T) {
	const values = "config: {models: {mirror: %q, replicas: all}, engine: {slots: 4}}\nollama: {env: {OLLAMA_NUM_PARALLEL: 4}}\n"
	u := k.newUser(t, fmt.Sprintf(values, k.mirror))
	u.followSection(helmInstall)
	u.formed(3)
	u.awaitReplicas(3)
	const readPods = "kubectl get pods -o jsonpath={.items[*].metadata.uid}"
	oldPods := strings.Fields(u.must(readPods))

	var clients sync.WaitGroup
	var over atomic.Bool
	var streams, short atomic.Int64
	service := u.client()
	repeat := func(tokens int, atLeast time.Duration, completed *atomic.Int64) {
		for !over.Load() {
			began := time.Now()
			err := service.generate("llama3.2", tokens)
			switch took := time.Since(began); {
			case err != nil:
				t.Errorf("a request of %s was lost after %v: %v", began.Format(time.TimeOnly), took, err)
				time.Sleep(time.Second)
			case took < atLeast:
				t.Errorf("a stream took only %v", took)
			default:
				completed.Add(1)
			}
		}
	}
	stopClients := func() {
		over.Store(true)
		clients.Wait()
	}
	defer stopClients()
	clients.Go(func() { repeat(1, 0, &short) })
	for range 6 {
		clients.Go(func() { repeat(650, time.Minute, &streams) })
		time.Sleep(2 * time.Second)
	}
	u.followSection(helmUpdate)
	stopClients()

	t.Logf("%d streams and %d short requests were completed", streams.Load(), short.Load())
	newPods := u.must(readPods)
	for _, old := range oldPods {
		if strings.Contains(newPods, old) {
			t.Errorf("the pod %s was not replaced", old)
		}
	}
}

func (k *privateKubernetes) upgradesTheOldManifest(t *testing.T) {
	const release = "7a7be8a" // 0.5.0
	old := builtOrSkip(t, func() (string, error) { return buildRelease(release) })
	u := k.newUser(t, "")
	image := unpackImage(t, filepath.Join(u.home, imageFile))
	outputOf(t, "cp", old, image.root+image.entrypoint[0])
	const oldTag = "localhost/ollamamax:0.5.0" // with today's tag, an old pod would restart with today's program
	outputOf(t, "make-image", append(append([]string{oldTag, image.root}, image.env...), image.entrypoint...)...)
	u.must("mv kubernetes.yaml new.yaml && touch kubernetes.yaml")
	appendTo(t, u.home+"/kubernetes.yaml", strings.Replace(outputOf(t, "git", "show", release+":deploy/kubernetes.yaml"), image.tag, oldTag, 1))
	u.followSection(manifestInstall)
	id := u.formed(3)
	create(t, u.client().url+"/key/"+u.key, "m", filepath.Join(engineDir(t), "noise.gguf"))
	const readOldSettings = "kubectl get configmap ollamamax -o jsonpath={.data}"
	oldSettings := u.must(readOldSettings)
	secret := u.must(readSecret)

	u.must("mv new.yaml kubernetes.yaml")
	u.followSection(manifestUpdate)
	if u.formed(3) != id || u.must(readSecret) != secret {
		t.Error("the cluster or its secret has changed")
	}
	if u.must(readOldSettings) != oldSettings {
		t.Error("the settings of the old pods have changed, and they may not be able to restart with them")
	}
	if images := u.must("kubectl get pods -o jsonpath={.items[*].spec.containers[0].image}"); strings.Contains(images, oldTag) {
		t.Errorf("the pods run %s", images)
	}
	u.prompt("m")
}

func (k *privateKubernetes) startsWithOnePodAndBadModels(t *testing.T) {
	const values = `{replicas: 1, existingSecret: own, config: {models: {mirror: %q}}, models: [missing, "http://%s:1/down/model", llama3.2],
  ingress: {enabled: true, host: ollama.example.com, tlsSecret: certificate}}`
	u := k.newUser(t, fmt.Sprintf(values, k.mirror, testAddress))
	u.must("kubectl create secret generic own --from-literal secret=$(openssl rand -hex 32)")
	k.registry.Set(registrytest.Faults{Status: http.StatusBadGateway})
	defer k.registry.Set(registrytest.Faults{})

	notes := u.must("helm install ollamamax " + chartFile + " -f values.yaml")
	for line := range strings.Lines(notes) {
		if command, is := strings.CutPrefix(line, "  kubectl "); is {
			u.follow([]step{{place: "the chart's notes", machine: "laptop", command: "kubectl " + strings.TrimSpace(command)}})
		}
	}
	id := u.formed(1)
	k.registry.Set(registrytest.Faults{})
	u.awaitReplicas(1)
	u.prompt("llama3.2")
	if log := u.must("kubectl logs ollamamax-0"); !strings.Contains(log, "model=missing") {
		t.Errorf("the log does not name the missing model:\n%s", log)
	}

	t.Log("the running pod gets another list")
	u.must(changeValues + "--set 'models={llama3.2," + k.mirror + "/library/llama3.2}'")
	patiently(t, "the new model arrives", func() bool { return u.ask("models").Get("models.#").Int() == 2 })

	u.must(changeValues + "--set replicas=2")
	if u.formed(2) != id || u.must(readFounders) != "2" {
		t.Error("the second pod is in another cluster, or is no founder")
	}
	u.awaitReplicas(2)
}
