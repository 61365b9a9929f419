package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// TestRealKubernetes follows the chart's README in a private Kubernetes. Each subtest has its own namespace, and can run alone.
func TestRealKubernetes(t *testing.T) {
	testenv.Tier(t, "e2e")
	k := newPrivateKubernetes(t)
	t.Run("PreviousChart", k.upgradesThePreviousChart)
	t.Run("OwnClaim", k.runsWithTheUsualValues)
	t.Run("Scale", k.installsScalesAndReplacesAPod)
	t.Run("RollingUpdate", k.updatesWithoutLosingARequest)
	t.Run("PreviousManifest", k.upgradesThePreviousManifest)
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

	scale := steps(t, chartReadme, helmScale)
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

func (k *privateKubernetes) upgradesThePreviousManifest(t *testing.T) {
	loadPreviousImage(t)
	u := k.newUser(t, "")
	u.must("mv kubernetes.yaml new.yaml && touch kubernetes.yaml")
	oldManifest := outputOf(t, "git", "show", previousRelease+":deploy/kubernetes.yaml")
	appendTo(t, u.home+"/kubernetes.yaml", regexp.MustCompile(`localhost/ollamamax:\S+`).ReplaceAllString(oldManifest, previousImage))
	u.followSection(manifestInstall)
	id := u.formed(3)
	u.createOnOnePod("m")
	secret := u.must(readSecret)

	u.must("mv new.yaml kubernetes.yaml")
	u.followSection(manifestUpdate)
	if u.formed(3) != id || u.must(readSecret) != secret {
		t.Error("the cluster or its secret has changed")
	}
	if images := u.must("kubectl get pods -o jsonpath={.items[*].spec.containers[0].image}"); strings.Contains(images, previousImage) {
		t.Errorf("the pods run %s", images)
	}
	u.prompt("m")
}

func (k *privateKubernetes) upgradesThePreviousChart(t *testing.T) {
	loadPreviousImage(t)
	u := k.newUser(t, fmt.Sprintf("config: {models: {mirror: %q}}\n", k.mirror))
	outputOf(t, "git", "-C", "../deploy/helm", "archive", "-o", u.home+"/old.tar", previousRelease, "ollamamax")
	u.must("tar -xf old.tar && sed -i 's/^appVersion: .*/appVersion: previous/' ollamamax/Chart.yaml")
	u.must("mv " + chartFile + " new.tgz && tar -czf " + chartFile + " ollamamax")
	u.followSection(helmInstall)
	id := u.formed(3)

	// No registry has this model, so it survives only on the volumes.
	u.createOnOnePod("m")
	const readKept = readSecret + "; kubectl get pvc,statefulset,service -o 'jsonpath={.items[*].metadata.uid}'"
	kept := u.must(readKept)

	u.must("mv new.tgz " + chartFile)
	u.must("helm upgrade ollamamax " + chartFile + " --reuse-values --dry-run=server")
	update := steps(t, chartReadme, helmUpdate)
	u.follow(update[:2])
	leftToAnotherTest(update[2:]...)

	version := yamlFile(t, "../deploy/helm/ollamamax/Chart.yaml")[0].Get("appVersion").Str
	images := u.must("kubectl get pods -l app.kubernetes.io/instance=ollamamax -o 'jsonpath={.items[*].spec.containers[0].image}'")
	if strings.Count(images, "localhost/ollamamax:"+version) != 3 {
		t.Errorf("got the images %s, want three with the tag %s", images, version)
	}
	if got := u.formed(3); got != id {
		t.Errorf("got the cluster %s, want %s", got, id)
	}
	if got := u.must(readKept); got != kept {
		t.Errorf("got the secret and the objects %s, want %s", got, kept)
	}
	u.prompt("m")
}

func (k *privateKubernetes) runsWithTheUsualValues(t *testing.T) {
	u := k.newUser(t, `
replicas: 1
fullnameOverride: ollamamax
commonLabels: {team: ai}
storage: {existingClaim: own}
service: {type: NodePort, port: 80, nodePort: 31435}
ingress: {enabled: true, host: "*.example.com"}
extraVolumes: [{name: extra, configMap: {name: extra}}]
ollama: {envFrom: [{configMapRef: {name: extra}}], extraVolumeMounts: [{name: extra, mountPath: /extra}]}`)
	u.must("kubectl create configmap extra --from-literal WORD=hello")
	u.must(`echo 'apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: own}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}' | kubectl create -f -`)
	u.must("helm install lab " + chartFile + " -f values.yaml --wait")
	u.must("helm test lab")

	for command, want := range map[string]string{
		"kubectl get pvc -o name": "persistentvolumeclaim/own",
		"kubectl get pods -l team=ai,app.kubernetes.io/name=ollamamax -o name": "pod/ollamamax-0",
		"kubectl exec ollamamax-0 -c ollama -- sh -c 'echo $WORD /extra/*'":    "hello /extra/WORD",
	} {
		if got := u.must(command); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}

	u.must("kubectl scale statefulset/ollamamax --replicas 0 && kubectl wait --for delete --timeout 2m pod/ollamamax-0")
	text, err := u.run("helm test lab --logs")
	if err == nil || !strings.Contains(text, "ollamamax:80 is not ready") {
		t.Errorf("helm test without pods: got %v, want a failure that names the Service:\n%s", err, text)
	}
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

// createOnOnePod creates a model from a file. The Service could send the upload to one pod, and the command to another.
func (u *kubeUser) createOnOnePod(model string) {
	u.t.Helper()
	ip := u.must("kubectl get pod ollamamax-0 -o 'jsonpath={.status.podIP}'")
	create(u.t, "http://"+ip+":11435/key/"+u.key, model, filepath.Join(engineDir(u.t), "noise.gguf"))
}
