package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/node"
)

// member is one node of a test's cluster, with what it needs to be started again.
type member struct {
	*program
	name, url, dataDir string
	fake               *program // nil with a real engine
	engine             string   // the engine's URL; "" if the node supervises it
	api, p2p           string   // HOST:PORT
	quic               bool     // listens only on QUIC, instead of TCP and QUIC
	executable         string   // the program that the node runs; "" means the one under test
	args, env          []string
	models             string // the settings of the models section; "" means quietModels
	again              bool   // restarts the node when it exits; only with disk
	disk               string // the size of a separate disk for the data directory, in mount's syntax; "" means none
	machine            string // a process whose network and mount namespaces the node shares; "" means those of the test
	edge               string // a process of the router or machine that has the node's public address; "" means none
}

// testCluster is a cluster whose nodes are processes.
type testCluster []*member

// fakeMember is a node with a fake Ollama that holds the models given.
func fakeMember(t *testing.T, name string, models ...string) *member {
	t.Helper()
	m := &member{name: name, dataDir: filepath.Join(t.TempDir(), name)}
	addr := freeAddr(t)
	args := []string{"-listen", addr, "-slots", "64", "-queue", "4096"}
	for _, model := range models {
		args = append(args, "-model", model)
	}
	m.fake, m.engine = start(t, nil, fakeBinary, args...), "http://"+addr
	m.args = []string{"--engine-url", m.engine}
	return m
}

// realMember is a node that supervises a real Ollama.
func realMember(t *testing.T, name string) *member {
	t.Helper()
	return memberOf(t, name, newest(t))
}

// memberOf is like realMember, with another program.
func memberOf(t *testing.T, name, ollama string) *member {
	t.Helper()
	return &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: []string{"--engine-command", ollama}}
}

// start runs the member's node, at the addresses it had or, the first time, at free ones.
func (m *member) start(t *testing.T, extra ...string) {
	t.Helper()
	t.Cleanup(func() { // ends the engine of a node that the test has killed
		if err := node.EndOrphan(m.dataDir, slog.New(slog.DiscardHandler)); err != nil {
			t.Error(err)
		}
	})
	if m.api == "" {
		m.api, m.p2p = freeAddr(t), freeAddr(t)
	}
	tcp, quic := testenv.PeerAddrs(m.p2p)
	listen := []string{"--p2p-listen", tcp, "--p2p-listen", quic}
	if m.quic {
		listen = []string{"--p2p-listen", quic}
	}
	args := slices.Concat([]string{
		"serve", "--config", quietConfig(t, m.models), "--name", m.name, "--data-dir", m.dataDir, "--listen", m.api,
		"--log-level", "debug",
	}, listen, m.args, extra)
	m.url = "http://" + m.api
	command := cmp.Or(m.executable, binary)
	if m.disk != "" {
		script := `mkdir -p "$1" && mount -t tmpfs -o size="$2" none "$1" && shift 2 && exec "$@"`
		if m.again {
			script = strings.Replace(script, `exec "$@"`, `"$@"; "$@"`, 1)
		}
		args = slices.Concat([]string{"-m", "sh", "-c", script, "sh", m.dataDir, m.disk, command}, args)
		command = "unshare"
	}
	if m.machine != "" {
		args, command = slices.Concat([]string{"-t", m.machine, "-n", "-m", command}, args), "nsenter"
	}
	m.program = start(t, append([]string{"OLLAMA_NO_CLOUD=1", "HOME=" + homeDir(t)}, m.env...), command, args...)
}

// up waits until prompts sent to the member can be answered.
func (m *member) up(t *testing.T) {
	t.Helper()
	eventually(t, m.name+" is ready", func() bool {
		select {
		case <-m.exited:
			t.Fatalf("%s ended: %v\n%s", m.name, m.err, m.output)
		default:
		}
		return responds(m.url + "/readyz")
	})
}

// form makes a cluster of the members. The first founds it, and the others join with its token.
func form(t *testing.T, members ...*member) testCluster {
	t.Helper()
	members[0].start(t)
	eventually(t, "the first node serves", func() bool { return responds(members[0].url + "/healthz") })
	if len(members) > 1 {
		token := newToken(t, members[0])
		for _, m := range members[1:] {
			m.start(t, "--join", token)
		}
	}
	c := testCluster(members)
	for _, m := range c {
		m.up(t)
	}
	c.settled(t)
	return c
}

// settled waits until every member sees all members alive, all engines ready, a leader, and an odd number of voters.
func (c testCluster) settled(t *testing.T) {
	t.Helper()
	voters := min(len(c), 5)
	if voters%2 == 0 {
		voters--
	}
	for _, m := range c {
		eventually(t, m.name+" sees the whole cluster", func() bool {
			s, ok := status(t, m)
			if !ok || !s.Quorum || s.Voters != voters || len(s.Nodes) != len(c) ||
				!slices.ContainsFunc(c, func(m *member) bool { return m.name == s.Leader }) {
				return false
			}
			return !slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool {
				return n.Condition != cluster.Alive || n.Engine == nil || n.Engine.Condition != cluster.EngineReady
			})
		})
	}
}

// status asks a member for its view of the cluster. It returns false if the member does not respond.
func status(t *testing.T, m *member) (s api.Status, ok bool) {
	t.Helper()
	resp, err := client.Get(m.url + "/api/v1/cluster/status")
	if err != nil {
		return s, false
	}
	defer resp.Body.Close()
	return s, json.NewDecoder(resp.Body).Decode(&s) == nil
}

// nodeOf returns what a member knows of a node, or the zero value if there is no such node.
func nodeOf(t *testing.T, m *member, name string) cluster.Node {
	t.Helper()
	s, _ := status(t, m)
	for _, n := range s.Nodes {
		if n.Name == name {
			return *n
		}
	}
	return cluster.Node{}
}

func condition(t *testing.T, m *member, name string) cluster.Condition {
	t.Helper()
	return nodeOf(t, m, name).Condition
}

// engineOf returns what a member knows of a node's engine.
func engineOf(t *testing.T, m *member, node string) cluster.Engine {
	t.Helper()
	if e := nodeOf(t, m, node).Engine; e != nil {
		return *e
	}
	return cluster.Engine{}
}

// leader returns the Raft leader and the other members.
func (c testCluster) leader(t *testing.T) (leads *member, others testCluster) {
	t.Helper()
	eventually(t, "there is a leader", func() bool {
		s, ok := status(t, c[0])
		leads, others = nil, nil
		for _, m := range c {
			if ok && m.name == s.Leader {
				leads = m
			} else {
				others = append(others, m)
			}
		}
		return leads != nil
	})
	return leads, others
}

func newToken(t *testing.T, m *member) string {
	t.Helper()
	code, text := ask(t, "POST", m.url+"/api/v1/tokens", `{"uses":20}`)
	token := gjson.Get(text, "token").String()
	if token == "" {
		t.Fatalf("create a token: %d %q", code, text)
	}
	return token
}

func generate(t *testing.T, m *member, model, prompt string) (int, string, string) {
	t.Helper()
	code, header, text := askHeader(t, "POST", m.url+"/api/generate", fmt.Sprintf(`{"model":%q,"prompt":%q,"stream":false,"options":{"num_predict":8,"temperature":0}}`, model, prompt))
	return code, header.Get("X-Ollamamax-Node"), text
}

// fault makes a member's fake engine fail in the way that the JSON body describes.
func fault(t *testing.T, m *member, body string) {
	t.Helper()
	if code, text := ask(t, "POST", m.engine+"/_fault", body); code != 200 && code != 204 {
		t.Fatalf("set fault: %d %s", code, text)
	}
}

// crash ends a member as a power cut would: the node and every process that it started.
func (m *member) crash(t *testing.T) {
	t.Helper()
	pids := slices.Concat(processes(t, m, "engine.json"), processes(t, m, "split/*/engine.json"), processes(t, m, "lent/*.json"))
	_ = m.Process.Kill()
	for _, pid := range pids {
		_ = syscall.Kill(-pid, syscall.SIGKILL)
	}
	<-m.exited
}

// processes returns the programs that a member has started, by the records in its data directory.
func processes(t *testing.T, m *member, records string) (pids []int) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(m.dataDir, records))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		var record struct{ PID int }
		if data, err := os.ReadFile(file); err == nil && json.Unmarshal(data, &record) == nil && record.PID > 1 {
			pids = append(pids, record.PID)
		}
	}
	return pids
}

// supervisedFake is a node that supervises a fake Ollama, as it would a real one.
func supervisedFake(t *testing.T, name string) *member {
	t.Helper()
	return &member{
		name: name, dataDir: filepath.Join(t.TempDir(), name), args: []string{"--engine-command", fakeBinary},
		env: []string{"FAKEENGINE_MODELS=m", "FAKEENGINE_CHILD=1", "FAKEENGINE_ARGS=-slots 64 -first-token 20ms -token-gap 2ms"},
	}
}
