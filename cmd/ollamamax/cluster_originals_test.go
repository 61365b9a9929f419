package main

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// The first test in this file crosses every origin of a model with every command, way in and spelling. The model in question is always
// on the node pc. What the test expects follows from the guide to models. It looks only at the commands' output and into the Ollamas' folders.
// cluster_household_test.go says how each origin comes about, and how each command is sent.

// trial is one command for one model.
type trial struct {
	origin  origin
	command modelCommand
	way     wayIn
	entry   string // the node at which the command enters

	spelling spelling

	model   string
	version string // the digest that pc has before the command
	isTwice bool   // the mac has that version too
	result  commandResult
}

func (x *trial) String() string {
	return fmt.Sprintf("%s on pc, %s through %s at %s", x.origin, x.command, x.way, x.entry)
}

// speaksFor returns the machine for which the command speaks, or "" for the cluster.
func (x *trial) speaksFor() string {
	isOneOfOllamas := x.way == onOllamasPort || x.way == onNodesPort
	mayDeleteItsOwn := x.way == withCLI && x.command == rmModel && x.origin.owner() != ""
	if isOneOfOllamas || mayDeleteItsOwn {
		return x.entry
	}
	return ""
}

func (x *trial) isFromOwner() bool { return x.speaksFor() == x.origin.owner() }

// isOllamasOn reports whether the command is one of Ollama's, and is sent to a machine.
func (x *trial) isOllamasOn(node string) bool { return x.speaksFor() == node && x.way != withCLI }

// isInRegistry reports whether the registry still has the files of the version on pc.
func (x *trial) isInRegistry() bool {
	return slices.Contains([]origin{replicated, pulledHere, pulledForAll, olderVersion}, x.origin)
}

// isNobodysWork reports whether the version on pc came from the registry.
func (x *trial) isNobodysWork() bool { return x.isInRegistry() || x.origin == updatedOwn }

// looksCreated reports whether the cluster can tell that a user has created the model.
func (x *trial) looksCreated() bool {
	_, isCreated := creators[x.origin]
	return isCreated || x.origin == derived
}

// mayLoseIt is README's promise: these are the only commands after which no machine may have a model's manifest and files.
func (x *trial) mayLoseIt() bool {
	switch x.command {
	case rmConfirmed, updateConfirmed:
		return true
	case rmModel, createIt, copyToIt:
		return x.isFromOwner()
	case pullIt, pullToPC:
		return x.pullReplacesAll()
	case updateIt:
		return x.isNobodysWork()
	}
	return false
}

// pullReplacesAll reports whether a pull reaches the replicas of other machines than its entry node.
func (x *trial) pullReplacesAll() bool {
	if x.speaksFor() != "" {
		return x.isFromOwner()
	}
	hasOperatorsKey := x.way != atNameOnPort
	return x.origin == pulledForAll || (hasOperatorsKey && x.isInRegistry())
}

// fate is what becomes of the model on pc.
type fate string

const (
	stays      fate = "it stays"
	goes       fate = "it is deleted"
	isReplaced fate = "it is replaced"
)

// fate returns what must become of the model on pc. It keeps a cluster that refuses everything from passing the test.
func (x *trial) fate() fate {
	switch x.command {
	case rmModel:
		// An ID is passed to the entry node's Ollama, and a deletion there leaves the replicas.
		return staysUnless(x.isOllamasOn("pc") || (x.isFromOwner() && !x.spelling.isID()), goes)
	case rmConfirmed, moveToMac:
		return goes
	case pullIt, pullToPC:
		return staysUnless(x.isOllamasOn("pc") || x.pullReplacesAll(), isReplaced)
	case createIt, copyToIt:
		return staysUnless(x.isOllamasOn("pc") || x.isFromOwner(), isReplaced)
	case updateIt:
		return staysUnless(x.isNobodysWork(), isReplaced)
	case updateConfirmed:
		// The web UI does not offer to replace a created model.
		return staysUnless(x.way != inWebUI || !x.looksCreated(), isReplaced)
	case placeOnMac:
		return staysUnless(x.origin.owner() != "pc", goes)
	case removeReplicaOnPC:
		return staysUnless(x.isTwice, goes)
	}
	return stays
}

func staysUnless(condition bool, other fate) fate {
	if condition {
		return other
	}
	return stays
}

func TestAnOriginalSurvivesEveryCommandThroughEveryWayIn(t *testing.T) {
	testenv.Tier(t, "heavy")
	needsNoService(t)
	for _, way := range allWays {
		for _, command := range commandsOf[way] {
			for _, spelled := range spellingsOf(way, command) {
				t.Run(string(way)+"/"+string(command)+"/"+string(spelled), func(t *testing.T) {
					// Commands find the saved key through $HOME, which parallel tests cannot set.
					if way != withSavedKey {
						t.Parallel()
					}
					clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
						runTrials(startHousehold(t, c), trialsOf(way, command, spelled))
					})
				})
			}
		}
	}
}

// trialsOf returns a trial for each origin and entry node that can make a difference. Each has a model of its own.
func trialsOf(way wayIn, command modelCommand, spelled spelling) (trials []*trial) {
	for _, origin := range allOrigins {
		entries := []string{"mac", "pc"}
		if origin.owner() == "nas" {
			entries = append(entries, "nas")
		}
		// A node can be removed only once, so one trial for each origin is all that one cluster can have.
		if only, isLimited := map[modelCommand]string{removePC: "mac", pcLeaves: "pc"}[command]; isLimited {
			entries = []string{only}
		}

		for _, entry := range entries {
			model := fmt.Sprintf("m%d:latest", len(trials))
			trials = append(trials, &trial{origin: origin, command: command, way: way, entry: entry, spelling: spelled, model: model})
		}
	}
	return trials
}

func runTrials(h *household, trials []*trial) {
	for _, x := range trials {
		h.give(x.origin, x.model)
	}
	time.Sleep(replicating)

	// From now on, the registry has a version of each name that no node has.
	before := h.stores()
	for _, x := range trials {
		h.publish(x.model)
		x.version = before["pc"][x.model]
		x.isTwice = before["mac"][x.model] == x.version
		if x.version == "" || x.isTwice != x.origin.isReplicated() {
			h.Fatalf("%v: before the command, got %.8q on pc and %.8q on the mac", x, x.version, before["mac"][x.model])
		}
	}

	for _, x := range trials {
		x.result = h.send(x.way, x.entry, "bob", x.command, x.spelling.of(x.model, x.version))
	}
	time.Sleep(settling)

	after := h.stores()
	for _, x := range trials {
		if fault := cmp.Or(x.brokenPromise(after), x.faultOnPC(after), x.faultOnMac(after), x.faultInOutput()); fault != "" {
			h.Errorf("%v: %s. The command said: %s", x, fault, x.result)
		}
	}
}

func (x *trial) brokenPromise(after stores) string {
	if x.mayLoseIt() || after.have(x.version) {
		return ""
	}
	return "the model is lost, want its manifest and files on some machine"
}

func (x *trial) faultOnPC(after stores) string {
	got := isReplaced
	switch after["pc"][x.model] {
	case x.version:
		got = stays
	case "":
		got = goes
	}

	if got == x.fate() {
		return ""
	}
	return fmt.Sprintf("got %q, want %q", got, x.fate())
}

// faultOnMac checks that a command has its effect on the other machine, even if pc keeps its model, and that it has no other.
func (x *trial) faultOnMac(after stores) string {
	now := after["mac"][x.model]
	isRm := x.command == rmModel
	mayLoseItsOwn := x.mayLoseIt() || x.isOllamasOn("mac")
	wantsNewVersion := x.isOllamasOn("mac") && !isRm
	wantsSameVersion := x.command == placeOnMac || x.command == moveToMac || (x.isTwice && !mayLoseItsOwn)
	follows := x.isTwice && x.mayLoseIt() && x.fate() != stays && !x.spelling.isID()

	switch {
	case wantsNewVersion && (now == "" || now == x.version):
		return fmt.Sprintf("got %.8q on the mac, want a new version", now)
	case wantsSameVersion && now != x.version:
		return fmt.Sprintf("got %.8q on the mac, want pc's %.8q", now, x.version)
	case follows && now == x.version:
		return "got the old version on the mac, want it replaced or deleted as on pc"
	}
	return ""
}

// faultInOutput checks that a command for the cluster fails if it spares a model, and says whose that is.
func (x *trial) faultInOutput() string {
	changesModel := slices.Contains([]modelCommand{rmModel, pullIt, pullToPC, createIt, copyToIt}, x.command)
	isForCluster := x.speaksFor() == "" || x.way == withCLI
	failsEarlier := x.spelling.isID()
	if !changesModel || !isForCluster || failsEarlier {
		return ""
	}

	isRefused := x.fate() == stays
	switch owner := cmp.Or(x.origin.owner(), "the cluster"); {
	case x.result.hasFailed != isRefused:
		return fmt.Sprintf("got a failure: %t, want %t", x.result.hasFailed, isRefused)
	case isRefused && !strings.Contains(x.result.output, "belongs to "+owner):
		return "got a refusal without the model's owner, want " + owner + " in it"
	}
	return ""
}

// These commands take other paths through the entry node than the plain ones do.
func TestAnImportedModelSurvivesTheRarerFormsOfACommand(t *testing.T) {
	const model = "m:latest"
	create := func(body map[string]any) func(*household) commandResult {
		body["from"] = "source"
		return func(h *household) commandResult {
			return h.call(throughConnect, "pc", "bob", "POST", "/api/create", body)
		}
	}
	pull := func(h *household) commandResult { return h.send(withCLI, "pc", "bob", pullIt, model) }

	for name, tc := range map[string]struct {
		send     func(*household) commandResult
		isManual bool
	}{
		"a create with files":         {send: create(map[string]any{"model": model, "files": map[string]string{"a.gguf": "sha256:00"}})},
		"a create in upper case":      {send: create(map[string]any{"model": "M"})},
		"a create with the full name": {send: create(map[string]any{"model": "registry.ollama.ai/library/" + model})},
		"a pull on a manual node":     {send: pull, isManual: true},
		"a pull that only Ollama is allowed": {send: func(h *household) commandResult {
			h.cluster.Registry().Set(registrytest.Faults{Status: http.StatusForbidden, Times: 1})
			return pull(h)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				h := startHousehold(t, c, clustertest.Only("pc", func(s *clustertest.Setup) { s.Config.Models.Manual = tc.isManual }))
				h.give(imported, model)
				h.publish(model)
				time.Sleep(replicating)
				version := h.stores()["pc"][model]

				result := tc.send(h)
				time.Sleep(replicating)
				if !h.stores().have(version) {
					t.Errorf("the original is lost, want its manifest and files on some machine. The command said: %s", result)
				}
			})
		})
	}
}

func TestAnOriginalSurvivesACommandAtABadMoment(t *testing.T) {
	const model = "m:latest"
	onRemovedNode := func(command modelCommand) func(*household) string {
		return func(h *household) string {
			h.give(imported, model)
			h.publish(model)
			time.Sleep(replicating)
			version := h.stores()["pc"][model]

			// This is what connect sends until it notices the removal.
			pc := h.cluster.Node("pc")
			h.send(withCLI, "mac", "alice", removePC, model)
			h.cluster.Await("pc to learn of its removal", func() bool { return pc.View().SelfNode().Left != "" })
			h.header = http.Header{cluster.UnaddressedHeader: {"1"}}
			if result := h.send(onNodesPort, "pc", "bob", command, model); !strings.Contains(result.output, "invalid API key") {
				h.Errorf("got %s, want a refusal of the former cluster's key", result)
			}
			if result := h.send(atNameOnPort, "pc", "", command, model); !strings.Contains(result.output, "pc has left the cluster") {
				h.Errorf("got %s, want a refusal that says why", result)
			}
			return version
		}
	}

	for name, play := range map[string]func(*household) (version string){
		"an rm on a removed node":  onRemovedNode(rmModel),
		"a pull on a removed node": onRemovedNode(pullIt),
		"a copy on a removed node": onRemovedNode(copyToIt),
		"a forwarded copy right after an import": func(h *household) string {
			time.Sleep(replicating)
			h.give(imported, model)
			version := h.stores()["pc"][model]
			h.call(onOllamasPort, "nas", "", "POST", "/api/copy", map[string]string{"source": "base", "destination": model})
			return version
		},
		"a create during a slow pull through connect": func(h *household) string {
			h.publish(model)
			h.cluster.Registry().Set(registrytest.Faults{BytesPerSecond: 50})
			h.laptop("pc", "bob")
			var pulling sync.WaitGroup
			defer pulling.Wait()
			pulling.Go(func() { h.send(throughConnect, "pc", "bob", pullIt, model) })

			time.Sleep(5 * time.Second)
			h.give(createdWithoutKey, model)
			return h.stores()["pc"][model]
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				h := startHousehold(t, c, func(s *clustertest.Setup) { s.Config.Models.Replicas = 1 })
				version := play(h)
				time.Sleep(replicating)
				if version == "" || !h.stores().have(version) {
					t.Errorf("the original %.8q is lost, want its manifest and files on some machine", version)
				}
			})
		})
	}
}

func TestACreateSaysWhichMachineServesWhichVersion(t *testing.T) {
	const model = "m:latest"
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.give(pulledHere, model)
		time.Sleep(replicating)
		pulled := h.stores()["pc"][model]

		result := h.send(onOllamasPort, "mac", "", createIt, model)
		records := strings.Split(strings.TrimSpace(result.output), "\n")
		last := gjson.Parse(records[len(records)-1])
		if !strings.Contains(last.Get("warning").Str, "stays on pc") || last.Get("status").Str != "success" {
			t.Errorf("got %s, want a success whose warning names pc", result)
		}

		time.Sleep(replicating)
		created := h.stores()["mac"][model]
		for node, want := range map[string]string{"pc": pulled, "mac": created, "nas": pulled} {
			if got, _ := c.Node(node).View().Chosen(model, "/api/chat"); got.Digest != want {
				t.Errorf("the clients of %s get %.8q, want %.8q", node, got.Digest, want)
			}
		}

		// Once the experiment is deleted, everybody gets the pulled model again.
		h.send(onOllamasPort, "mac", "", rmModel, model)
		time.Sleep(replicating)
		for _, node := range []string{"pc", "mac", "nas"} {
			if got, _ := c.Node(node).View().Chosen(model, "/api/chat"); got.Digest != pulled {
				t.Errorf("after the rm, the clients of %s get %.8q, want %.8q", node, got.Digest, pulled)
			}
		}
	})
}

func TestTheMarkOfConnectDoesNotLiftTheLimitsOfOllamasPort(t *testing.T) {
	const model = "m:latest"
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.give(pulledHere, model)
		time.Sleep(replicating)
		want := h.stores()["pc"][model]

		h.header = http.Header{cluster.UnaddressedHeader: {"1"}}
		h.send(onOllamasPort, "mac", "", rmModel, model)
		time.Sleep(replicating)
		if got := h.stores()["pc"][model]; got != want {
			t.Errorf("got %.8q on pc, want its pulled model %.8q", got, want)
		}
	})
}

func TestWithoutAQuorumAUserOfConnectCanAddModelsButNotDeleteThem(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.publish("pulled:1")
		h.laptop("pc", "alice")
		c.Node("mac").PowerOff()
		c.Node("nas").PowerOff()
		c.Await("the loss of the quorum", func() bool { return !c.Node("pc").View().Quorum })

		for model, command := range map[string]modelCommand{"created:1": createIt, "pulled:1": pullIt} {
			if got := h.send(throughConnect, "pc", "alice", command, model); got.hasFailed {
				t.Errorf("%s: got %s, want success", command, got)
			}
			got := h.send(throughConnect, "pc", "alice", rmModel, model)
			if !strings.Contains(got.output, "nothing was deleted") || h.stores()["pc"][model] == "" {
				t.Errorf("rm %s: got %s, want a refusal, and the model to stay", model, got)
			}
		}

		c.Node("mac").Start()
		c.Node("nas").Start()
		for _, model := range []string{"created:1", "pulled:1"} {
			c.Await("a replica of "+model, func() bool { return heldBy(c.Node("pc"), model) == "mac pc" })
			// The leader may finish its copy before pc has its answer. Until then, the model counts as pc's original.
			c.AwaitWithin(news, "pc to give "+model+" to the cluster", func() bool {
				held, _ := c.Node("pc").View().SelfNode().Model(model)
				return held.Placed
			})
			if got := h.send(throughConnect, "pc", "alice", rmModel, model); got.hasFailed {
				t.Errorf("rm %s with a quorum: got %s, want success", model, got)
			}
		}
	})
}
