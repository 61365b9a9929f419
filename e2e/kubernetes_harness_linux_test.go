package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

const (
	chartFile = "ollamamax-chart.tgz"
	// previousImage has the program of previousRelease. It needs a tag of its own, because latest has today's program.
	previousImage = "localhost/ollamamax:previous"
	// testAddress is where pods reach the test.
	testAddress = "10.244.0.1"
)

// chartReadme is the guide to Kubernetes, as a path from docs/.
const chartReadme = "../deploy/helm/ollamamax/README.md"

// The sections of the chart's README that have commands.
const (
	helmInstall     = "Run it on Kubernetes"
	helmScale       = "Scale up and down"
	helmUpdate      = "Update the pods"
	manifestInstall = "Install without Helm"
	manifestUpdate  = "Update without Helm"
)

// privateKubernetes is the cluster that tools/field.sh has started around the test, with the images and a model registry.
type privateKubernetes struct {
	dir        string // has its kubeconfig
	registry   *registrytest.Registry
	mirror     string
	model      manifest.Manifest // of llama3.2 in the registry
	namespaces int
}

func newPrivateKubernetes(t *testing.T) *privateKubernetes {
	t.Helper()
	k := &privateKubernetes{dir: os.Getenv("KUBE")}
	if os.Getenv("OLLAMAMAX_KUBERNETES") == "" || k.dir == "" {
		t.Skip("needs root and a private Kubernetes: run `make field FIELD='-run RealKubernetes'`")
	}
	k.registry, _, k.model = upstreamOf(t, "llama3.2", "noise.gguf")
	listener, err := net.Listen("tcp", testAddress+":0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: k.registry}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	k.mirror = "http://" + listener.Addr().String()
	outputOf(t, "load-image", filepath.Join(released(t), imageFile))
	loadOllamaImage(t)
	k.loadTestImage(t)
	return k
}

// loadOllamaImage gives the real Ollama of the tests the name of Ollama's own image, which would need a registry.
func loadOllamaImage(t *testing.T) {
	t.Helper()
	root := openFolder(t)
	ollama, err := filepath.EvalSymlinks(newest(t))
	if err != nil {
		t.Fatal(err)
	}
	const script = `cp -a "$1/." "$0" && cp "$2" "$0/usr/bin/ollama" && cp -a "$(dirname "$2")"/../lib/*llama* "$0/usr/lib" &&
		go build -o "$0/usr/bin/paced" ./field/paced && mkdir -p "$0/tmp" && chmod 1777 "$0/tmp"`
	outputOf(t, "sh", "-c", script, root, "../.cache/containers/docker/base", ollama)
	image := yamlFile(t, "../deploy/helm/ollamamax/values.yaml")[0].Get("ollama.image")
	name := "docker.io/" + image.Get("repository").Str + ":" + image.Get("tag").Str
	outputOf(t, "make-image", name, root, "OLLAMA_NO_CLOUD=1", "LLAMA_ARG_THREADS=1", "GIN_MODE=release", "/usr/bin/paced")
}

// loadTestImage gives the BusyBox of the pods' sandboxes the name of the image that `helm test` runs.
func (k *privateKubernetes) loadTestImage(t *testing.T) {
	t.Helper()
	root := openFolder(t)
	const script = `mkdir "$0/bin" && cp "$1" "$0/bin" && "$0/bin/busybox" --install "$0/bin"`
	outputOf(t, "sh", "-c", script, root, k.dir+"/pause/bin/busybox")
	name := yamlFile(t, "../deploy/helm/ollamamax/values.yaml")[0].Get("testImage").Str
	outputOf(t, "make-image", "docker.io/library/"+name, root, "/bin/sh")
}

func loadPreviousImage(t *testing.T) {
	t.Helper()
	old := releaseProgram(t, previousRelease)
	image := unpackImage(t, filepath.Join(released(t), imageFile))
	outputOf(t, "cp", old, image.root+image.entrypoint[0])
	outputOf(t, "make-image", slices.Concat([]string{previousImage, image.root}, image.env, image.entrypoint)...)
}

// kubeUser is a user with the files of `make package`, and with a namespace of their own that admits only restricted pods.
type kubeUser struct {
	reader
	home string
	env  []string // arguments of env
}

// newUser returns a user who adds these values to those of the guide.
func (k *privateKubernetes) newUser(t *testing.T, values string) *kubeUser {
	t.Helper()
	helm, err := filepath.Abs("../.cache/helm")
	if err != nil {
		t.Fatal(err)
	}
	u := &kubeUser{home: released(t)}
	u.env = []string{"-i", "-C", u.home, "HOME=" + u.home, "PATH=" + helm + ":" + os.Getenv("PATH"), "KUBECONFIG=" + u.home + "/kubeconfig"}
	u.reader = reader{t: t, types: func(s step) (string, error) { return u.run(s.command) }}
	u.sets = func(_, settings string) { appendTo(t, u.home+"/values.yaml", settings) }
	u.must("touch values.yaml && cp " + k.dir + "/kubeconfig .")
	u.sets("", values)

	k.namespaces++
	namespace := fmt.Sprint("test-", k.namespaces)
	u.must("kubectl create namespace " + namespace)
	u.must("kubectl label namespace " + namespace + " pod-security.kubernetes.io/enforce=restricted")
	u.must("kubectl config set-context --current --namespace " + namespace)
	t.Cleanup(func() {
		if t.Failed() {
			text, _ := u.run("kubectl get pods; kubectl events | tail -20; kubectl logs --prefix --tail 60 -l app.kubernetes.io/name")
			t.Log(text)
		}
		u.must("kubectl delete statefulsets --all --cascade=foreground")
	})
	return u
}

func (u *kubeUser) run(line string) (string, error) {
	text, err := exec.Command("env", append(slices.Clone(u.env), "timeout", "12m", "bash", "-ec", line)...).CombinedOutput()
	return string(text), err
}

func (u *kubeUser) must(line string) string {
	u.t.Helper()
	text, err := u.run(line)
	if err != nil {
		u.t.Fatalf("%s: %v\n%s", line, err, text)
	}
	return strings.TrimSpace(text)
}

func (u *kubeUser) followSection(heading string) {
	u.t.Helper()
	u.follow(steps(u.t, chartReadme, heading))
}

// ask runs a command of ours in the first pod, and returns its JSON, or nothing while that fails.
func (u *kubeUser) ask(command string) gjson.Result {
	text, _ := u.run("kubectl exec ollamamax-0 -- ollamamax " + command + " --json")
	return gjson.Parse(text)
}

// formed waits until the cluster has exactly this many nodes, all with a ready engine. It returns the cluster's id.
func (u *kubeUser) formed(size int) string {
	u.t.Helper()
	u.must("kubectl rollout status statefulset/ollamamax")
	var status gjson.Result
	patiently(u.t, fmt.Sprint("the cluster has ", size, " nodes"), func() bool {
		status = u.ask("status")
		ready := status.Get(`nodes.#(condition=="alive")#|#(engine.condition=="ready")#`).Array()
		return len(ready) == size && len(status.Get("nodes").Array()) == size
	})
	return status.Get("cluster_id").Str
}

func (u *kubeUser) awaitReplicas(count int) {
	u.t.Helper()
	patiently(u.t, fmt.Sprint("llama3.2 has ", count, " replicas"), func() bool {
		return len(u.ask("models").Get(`models.#(name=="llama3.2:latest").replicas`).Array()) == count
	})
}

// serviceClient sends each request to the Service on a new connection, and never retries it.
type serviceClient struct {
	url, key string
	http     *http.Client
}

func (u *kubeUser) client() serviceClient {
	u.t.Helper()
	address := u.must("kubectl get service ollamamax -o 'jsonpath={.spec.clusterIP}:{.spec.ports[0].port}'")
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Minute}
	return serviceClient{url: "http://" + address, key: u.key, http: client}
}

// generate streams a response of so many tokens, and returns an error unless it is complete.
func (c serviceClient) generate(model string, tokens int) error {
	body := fmt.Sprintf(`{"model":%q,"prompt":"Hello","options":{"num_predict":%d}}`, model, tokens)
	response, err := c.http.Post(c.url+"/key/"+c.key+"/api/generate", "application/json", strings.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	last := lines[len(lines)-1]
	if err != nil || gjson.Get(last, "done_reason").Str != "length" {
		return fmt.Errorf("%s after %d lines: %v: %.300s", response.Status, len(lines), err, last)
	}
	return nil
}

func (u *kubeUser) prompt(model string) {
	u.t.Helper()
	if err := u.client().generate(model, 5); err != nil {
		u.t.Fatalf("a prompt to %s: %v", model, err)
	}
}
