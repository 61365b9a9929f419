package e2e

import (
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// containerTools are the programs of tools/containers.sh, with a home folder and no other environment.
type containerTools struct {
	t    *testing.T
	home string
	env  []string // arguments of env
}

func newContainerTools(t *testing.T) *containerTools {
	t.Helper()
	bin := filepath.Join(fieldDir(t), "../containers/env/bin")
	if _, err := os.Stat(bin); err != nil {
		t.Skip("needs the programs that `make field` fetches with micromamba")
	}
	home := released(t)
	env := append(emptyEnvironment(t, home), "PATH="+bin+":/usr/bin:/bin", "DOCKER_HOST=unix://"+home+"/no-engine", "KUBECONFIG="+home+"/kubeconfig")
	return &containerTools{t, home, env}
}

func (c *containerTools) run(line string) (string, error) {
	text, err := exec.CommandContext(c.t.Context(), "env", append(slices.Clone(c.env), "sh", "-c", line)...).CombinedOutput()
	return string(text), err
}

func (c *containerTools) must(line string) string {
	c.t.Helper()
	return outputOf(c.t, "env", append(slices.Clone(c.env), "sh", "-c", line)...)
}

func (c *containerTools) background(words ...string) {
	c.t.Helper()
	start(c.t, nil, "env", slices.Concat(c.env, words)...)
}

func TestFieldComposeReadsTheFile(t *testing.T) {
	testenv.Tier(t, "e2e")
	c := newContainerTools(t)
	// Also with the line for GPUs, which is a comment.
	gpus := c.must(`sed 's/# deploy:/deploy:/' compose.yaml >cards.yaml && JOIN=omx1-abc docker-compose -f cards.yaml config --format json`)
	plain := c.must("docker-compose config --format json")
	outputOf(t, "cp", "../deploy/compose.connect.yaml", c.home)
	client := c.must("CLUSTER=http://studio:11435 KEY=omx_abc docker-compose -f compose.connect.yaml config --format json")
	again := c.must("docker-compose -f compose.connect.yaml config --format json")
	for _, check := range []struct{ text, path, want string }{
		{client, "ollamamax.command.3", "http://studio:11435"},
		{client, "ollamamax.environment.OLLAMAMAX_TOKEN", "omx_abc"},
		{again, "open-webui.ports.0.host_ip", "127.0.0.1"},
		{plain, "ollamamax.command.3", "--join="},
		{gpus, "ollamamax.command.3", "--join=omx1-abc"},
		{gpus, "ollama.deploy.resources.reservations.devices.0.driver", "nvidia"},
	} {
		if !gjson.Valid(check.text) || gjson.Get(check.text, "services."+check.path).Str != check.want { // a warning is no JSON
			t.Errorf("%s is not %s:\n%s", check.path, check.want, check.text)
		}
	}
}

func TestFieldPodmanLoadsTheImage(t *testing.T) {
	testenv.Tier(t, "e2e")
	c := newContainerTools(t)
	// The tests' namespace has one user, so the files cannot have their owners.
	podman := "podman --root store --runroot run --tmpdir tmp --storage-driver vfs --storage-opt vfs.ignore_chown_errors=true --events-backend none "
	c.must(`mkdir -p .config/containers && echo '{"default":[{"type":"insecureAcceptAnything"}]}' >.config/containers/policy.json`)
	c.must(podman + "load -i ollamamax-linux-" + runtime.GOARCH + ".image.tar")
	text := c.must(podman + "image inspect localhost/ollamamax:latest 2>/dev/null")
	for path, want := range map[string]string{"Architecture": runtime.GOARCH, "User": "65532:65532", "Healthcheck.Test.2": "status", "Config.Volumes.@keys.0": "/data"} {
		if got := gjson.Get(text, "0."+path).Str; got != want {
			t.Errorf("%s is %q, want %q:\n%s", path, got, want, text)
		}
	}
}

// The control plane is real, and has no kubelet: it makes the pods and their claims, and nothing starts them.
func TestFieldKubernetesAcceptsTheManifest(t *testing.T) {
	testenv.Tier(t, "e2e")
	c := newContainerTools(t)
	etcd, peers, api, token := "http://"+freeAddr(t), "http://"+freeAddr(t), freeAddr(t), rand.Text()
	_, port, _ := strings.Cut(api, ":")
	c.must("openssl genrsa -out accounts.key 2048 && echo " + token + ",owner,1,system:masters >tokens.csv")
	c.background("etcd", "--data-dir=etcd", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd, "--listen-peer-urls="+peers)
	c.background("kube-apiserver", "--etcd-servers="+etcd, "--bind-address=127.0.0.1", "--secure-port="+port, "--cert-dir=certs",
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24", "--token-auth-file=tokens.csv",
		"--service-account-issuer=https://"+api, "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key")
	c.must("kubectl config set-cluster test --server=https://" + api + " --certificate-authority=certs/apiserver.crt && " +
		"kubectl config set-credentials owner --token=" + token + " && kubectl config set-context test --cluster=test --user=owner && " +
		"kubectl config use-context test")
	patiently(t, "the API server is ready", func() bool {
		_, err := c.run("kubectl get --raw /readyz && kubectl label --overwrite namespace default pod-security.kubernetes.io/enforce=restricted")
		return err == nil
	})
	c.background("kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false",
		"--controllers=statefulset-controller,serviceaccount-controller")

	guide := containerGuide(t, "laptop")
	applies := slices.IndexFunc(guide, func(s step) bool { return strings.HasPrefix(s.command, "kubectl apply ") })
	r := &reader{t: t, types: func(s step) (string, error) {
		text, err := c.run(s.command) // kubectl refuses unknown fields
		if strings.Contains(text, "Warning") {
			err = errors.New("a warning")
		}
		return text, err
	}}
	r.follow(guide[:applies+1])
	leftToAnotherTest(guide[applies+1:]...) // they need running pods
	const want = "pod/ollamamax-0 pod/ollamamax-1 pod/ollamamax-2 " +
		"persistentvolumeclaim/data-ollamamax-0 persistentvolumeclaim/data-ollamamax-1 persistentvolumeclaim/data-ollamamax-2"
	patiently(t, "Kubernetes makes three pods at once, with their claims", func() bool {
		return strings.Join(strings.Fields(c.must("kubectl get pods,pvc -o name")), " ") == want
	})
	c.must(`sed 's/# resources:/resources:/' ollamamax.yaml | kubectl apply --dry-run=server -f -`) // the line for GPUs
}
