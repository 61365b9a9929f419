package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The sections of docs/containers.md about compose.yaml. Only TestRealDocker follows the last two.
const (
	composeStart     = "Run it with Docker Compose"
	composeConfigure = "Change a setting"
	composeUpgrade   = "Upgrade"
	composeBackup    = "Back up and restore"
)

const (
	inNode    = "docker compose exec -T ollamamax ollamamax "
	inOllama  = "docker compose exec -T ollama ollama "
	composeUp = "docker compose up -d --wait"
	imageFile = "ollamamax-linux-amd64.image.tar"
)

// TestRealDocker follows docs/containers.md on two machines with a Docker engine each. tower begins with the previous release.
func TestRealDocker(t *testing.T) {
	testenv.Tier(t, "releases")
	dockerParts(t)
	h, downloads := newHome(t), released(t)
	packOllama(t, downloads+"/ollama.tar")
	outputOf(t, "cp", releaseProgram(t, previousRelease), downloads+"/previous")
	studio, tower := h.newDockerHost("studio", 1, downloads), h.newDockerHost("tower", 2, downloads)
	hosts := map[string]*dockerHost{"studio": studio, "tower": tower}
	for _, d := range hosts {
		d.importOllama("ollama.tar")
		// Otherwise every start waits 30 s for the first health check.
		d.must("echo 'services: {ollamamax: {healthcheck: {start_period: 30s, start_interval: 1s}}}' >compose.override.yaml")
		defer d.logContainersOnFailure()
	}
	t.Log(studio.must("dockerd --version && docker compose version"))
	r := &reader{
		t:     t,
		types: func(s step) (string, error) { return hosts[s.machine].types(s.command) },
		sets:  func(machine, settings string) { writeComposeSettings(t, hosts[machine].home, settings) },
	}

	tower.must("mv " + imageFile + " new.tar && docker load -i new.tar && docker create --name old localhost/ollamamax && " +
		"docker cp previous old:/usr/bin/ollamamax && docker commit old localhost/ollamamax && docker rm -v old && " +
		"docker save -o " + imageFile + " localhost/ollamamax")
	r.follow(steps(t, "containers.md", composeStart))
	key := printedKey.FindString(studio.must(inNode + "key create ann"))
	tower.must(inOllama + "create story -f /Modelfile")
	studio.awaits(inNode+"models", "story")
	studio.must(inNode + "place story --replicas 2")
	studio.awaits(inOllama+"list", "story")
	tower.awaits(storyPrompt(1, "", 1)+" -w 'status %{http_code}'", "status 401")
	tower.awaits(storyPrompt(1, key, 1), `"done":true`)

	r.follow(steps(t, "containers.md", composeConfigure))
	writeComposeSettings(t, studio.home, "engine: {memory: 13GB}\n")
	studio.awaits(inNode+"config show", "memory: 13") // without a restart

	before := tower.must(inNode + "version")
	tower.must("mv new.tar " + imageFile)
	r.follow(steps(t, "containers.md", composeUpgrade))
	if after := tower.must(inNode + "version"); after == before || after != studio.must(inNode+"version") {
		t.Errorf("tower ran %s, and now runs %s", before, after)
	}
	studio.awaits(inNode+"status", "2 nodes, 2 up")
	studio.awaits(storyPrompt(2, key, 1), `"done":true`)

	survivesKilledContainers(t, studio, tower, key)

	backup := steps(t, "containers.md", composeBackup)
	r.follow(backup[:1])
	tower.must("docker compose down --volumes")
	studio.must("docker compose down && docker volume rm ollamamax_data && " + composeUp)
	r.follow(backup[1:])
	studio.awaits(inNode+"user list", "ann")

	joinsAfterAnInvitation(t, studio, tower)
	tower.awaits(inOllama+"list", "story") // the restored placement asks for two replicas

	// A command in the container is that of the node's owner, who may delete another machine's original.
	tower.must(inOllama + "cp story diary")
	studio.awaits(inNode+"models", "diary")
	studio.must(inNode + "rm diary --everywhere --yes")
	if list := tower.must(inOllama + "list"); strings.Contains(list, "diary") {
		t.Errorf("after rm --everywhere in studio's container: got tower's original, want none:\n%s", list)
	}
}

// writeComposeSettings replaces the configuration file beside a compose.yaml as most editors do: by renaming a new file.
func writeComposeSettings(t *testing.T, dir, settings string) {
	t.Helper()
	file := dir + "/ollamamax-config/config.yaml"
	if err := os.WriteFile(file+".new", []byte(settings), 0o644); err != nil {
		t.Fatal(err)
	}
	outputOf(t, "mv", file+".new", file)
}

// storyPrompt returns a line that asks the node at 10.11.43.NUMBER for a stream.
func storyPrompt(number int, key string, tokens int) string {
	body := fmt.Sprintf(`{"model":"story","prompt":"Hello","options":{"temperature":0,"num_predict":%d}}`, tokens)
	return fmt.Sprintf("curl -sSN http://10.11.43.%d:11435/api/generate -H 'Authorization: Bearer %s' -d '%s'", number, key, body)
}

// survivesKilledContainers kills both of tower's containers while it generates a response for a client of studio.
func survivesKilledContainers(t *testing.T, studio, tower *dockerHost, key string) {
	prompt := storyPrompt(1, key, 800)
	containers := strings.Join(strings.Fields(tower.must("docker compose ps -q")), " ")
	studio.must(inNode + "drain studio")
	whole := said(studio.awaits(prompt, `"done":true`))
	client := start(t, nil, "nsenter", studio.enter(prompt)...)
	eventually(t, "the response begins", func() bool { return said(client.output.String()) != "" })
	studio.must(inNode + "undrain studio")
	tower.must("docker kill " + containers)
	received := len(said(client.output.String()))
	if received == len(whole) {
		t.Fatal("the response ended before the containers were killed")
	}
	patiently(t, "the response ends", func() bool { return gjson.Get(client.output.String(), "..#(done==true)").Exists() })
	if got := said(client.output.String()); got != whole {
		t.Errorf("after a failover:\n%s\nwithout one:\n%s", got, whole)
	}
	t.Logf("tower was killed after %d of %d bytes", received, len(whole))
	tower.must(composeUp)
	studio.awaits(inNode+"status", "2 nodes, 2 up")
}

// joinsAfterAnInvitation sets tower up again in the wrong order, and takes the way out that its log names.
func joinsAfterAnInvitation(t *testing.T, studio, tower *dockerHost) {
	tower.must(composeUp)
	tower.must(inNode + "invite owner --role admin")
	join := "JOIN=" + printedToken.FindString(studio.must(inNode+"token create")) + " " + composeUp
	if text, err := tower.types(join); err == nil {
		t.Fatalf("a node with a user starts with another cluster's token:\n%s", text)
	}
	t.Log(tower.awaits("docker compose logs --tail 3 ollamamax", "`ollamamax user remove NAME`"))
	tower.must(composeUp)
	tower.awaits(inNode+"user list", "owner")
	tower.must(inNode + "user remove owner")
	tower.must(join)
	tower.awaits(inNode+"status", "2 nodes, 2 up")
}
