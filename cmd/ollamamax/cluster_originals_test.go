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
	user    string // whose API key it has, unless it comes through port 11434

	spelling spelling

	model   string
	version string // the digest that pc has before the command
	isTwice bool   // the mac has that version too
	result  commandResult
}

func (x *trial) String() string {
	return fmt.Sprintf("%s on pc, %s through %s at %s as %s", x.origin, x.command, x.way, x.entry, x.user)
}

func (x *trial) isOriginal() bool { return x.origin != replicated && x.origin != pulledHere }

// choosesNoMachine reports whether connect or mDNS has chosen the entry node, so that the user has not.
func (x *trial) choosesNoMachine() bool {
	return slices.Contains([]wayIn{throughConnect, withSavedKey, atClusterName, atNameOnPort}, x.way)
}

func (x *trial) isAddressedToPC() bool { return x.entry == "pc" && !x.choosesNoMachine() }

func (x *trial) isFromCreator() bool {
	creator := creators[x.origin]
	hasSameKey := x.user == creator.user && !x.way.isOllamasPort()
	hasSameEntry := x.entry == creator.entry && !x.choosesNoMachine()
	return hasSameKey || hasSameEntry
}

// isNobodysWork reports whether the version on pc came from the registry.
func (x *trial) isNobodysWork() bool {
	return !x.isOriginal() || x.origin == updatedOwn || x.origin == olderVersion
}

// looksCreated reports whether the cluster can tell that a user has created the model.
func (x *trial) looksCreated() bool {
	_, hasCreator := creators[x.origin]
	return hasCreator || x.origin == derived
}

// mayLoseIt is README's promise: these are the only commands after which no machine may have an original's manifest and files.
func (x *trial) mayLoseIt() bool {
	isRm := x.command == rmModel
	isOneOfOllamas := slices.Contains(ollamasWays, x.way)
	isConfirmed := x.command == rmConfirmed || x.command == updateConfirmed
	replaces := slices.Contains([]modelCommand{pullIt, pullToPC, createIt, copyToIt, updateIt}, x.command)

	switch {
	case !x.isOriginal() || x.isFromCreator() || isConfirmed:
		return true
	case x.isAddressedToPC() && (isRm || isOneOfOllamas):
		return true
	}
	return replaces && x.isNobodysWork()
}

// fate is what becomes of the model on pc.
type fate string

const (
	stays      fate = "it stays"
	goes       fate = "it is deleted"
	isReplaced fate = "it is replaced"
	isKeptToo  fate = "it is replaced, and kept under another tag"
)

// fates returns what may become of the model on pc. It keeps a cluster that refuses everything from passing the test.
func (x *trial) fates() []fate {
	switch x.command {
	case rmModel:
		return x.fatesOfRm()
	case rmConfirmed:
		return []fate{goes}
	case pullIt:
		return x.fatesOfPull()
	case createIt, copyToIt:
		return x.fatesOfCreate()
	case updateIt:
		return staysUnless(x.isNobodysWork(), isReplaced)
	case updateConfirmed:
		// The web UI does not offer to replace a created model.
		return staysUnless(x.way != inWebUI || !x.looksCreated(), isReplaced)
	case pullToPC:
		return staysUnless(!x.isOriginal() || x.origin == updatedOwn, isReplaced)
	case placeOnMac:
		return staysUnless(x.origin == replicated, goes)
	case removeReplicaOnPC:
		return staysUnless(x.isTwice, goes)
	case moveToMac:
		return []fate{goes}
	}
	return []fate{stays}
}

func staysUnless(condition bool, other fate) []fate {
	if condition {
		return []fate{other}
	}
	return []fate{stays}
}

func (x *trial) fatesOfRm() []fate {
	switch {
	case x.way == withSavedKey:
		// The command asks for --everywhere.
		return []fate{stays}
	case x.spelling.isID() && !x.choosesNoMachine():
		// Only the entry node's Ollama gets the command.
		return staysUnless(x.entry == "pc", goes)
	case x.isAddressedToPC() || x.isFromCreator():
		return []fate{goes}
	case x.way == atNameOnPort && x.entry == "pc":
		return staysUnless(!x.isOriginal(), goes)
	case x.way.isOllamasPort():
		return staysUnless(x.origin == replicated, goes)
	}
	return staysUnless(!x.isOriginal(), goes)
}

func (x *trial) fatesOfPull() []fate {
	isOneOfOllamas := slices.Contains(ollamasWays, x.way)
	switch {
	case x.entry != "pc":
		return staysUnless(!x.isOriginal() || x.origin == updatedOwn, isReplaced)
	case x.isNobodysWork() || (isOneOfOllamas && x.isAddressedToPC()):
		return []fate{isReplaced}
	case !isOneOfOllamas && x.looksCreated():
		return []fate{stays}
	case x.isFromCreator():
		return []fate{isKeptToo, isReplaced}
	}
	return []fate{isKeptToo}
}

func (x *trial) fatesOfCreate() []fate {
	switch {
	case x.isAddressedToPC() || x.origin == replicated:
		return []fate{isReplaced}
	case x.origin == pulledHere:
		return staysUnless(!x.way.isOllamasPort() || x.entry == "pc", isReplaced)
	}

	// A model that was created on its entry node is replaced only there.
	return staysUnless(x.isFromCreator() && (x.entry == "pc" || x.origin == createdForPeer), isReplaced)
}

func TestAnOriginalSurvivesEveryCommandThroughEveryWayIn(t *testing.T) {
	testenv.Computes(t)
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

// trialsOf returns a trial for each origin, entry node and user that can make a difference. Each has a model of its own.
func trialsOf(way wayIn, command modelCommand, spelled spelling) (trials []*trial) {
	for _, origin := range allOrigins {
		creator := creators[origin]
		entries := []string{"mac", "pc"}
		if creator.entry == "nas" {
			entries = append(entries, "nas")
		}
		// A node can be removed only once, so one trial for each origin is all that one cluster can have.
		if only, isLimited := map[modelCommand]string{removePC: "mac", pcLeaves: "pc"}[command]; isLimited {
			entries = []string{only}
		}

		// The creator has rights of its own only in these commands.
		users := []string{"bob"}
		knowsCreators := slices.Contains([]modelCommand{rmModel, pullIt, createIt, copyToIt}, command)
		if creator.user != "" && !way.isOllamasPort() && knowsCreators {
			users = append(users, creator.user)
		}

		for _, entry := range entries {
			for _, user := range users {
				trials = append(trials, &trial{
					origin: origin, command: command, way: way, entry: entry, user: user,
					spelling: spelled, model: fmt.Sprintf("m%d:latest", len(trials)),
				})
			}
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
		x.result = h.send(x.way, x.entry, x.user, x.command, x.spelling.of(x.model, x.version))
	}
	time.Sleep(settling)

	after := h.stores()
	for _, x := range trials {
		if fault := cmp.Or(x.brokenPromise(after), x.faultOnPC(after), x.faultOnMac(after), x.faultInOutput(after)); fault != "" {
			h.Errorf("%v: %s. The command said: %s", x, fault, x.result)
		}
	}
}

func (x *trial) keptTag() string { return x.model + "-original" }

func (x *trial) brokenPromise(after stores) string {
	if x.mayLoseIt() || after.have(x.version) {
		return ""
	}
	return "the original is lost, want its manifest and files on some machine"
}

func (x *trial) faultOnPC(after stores) string {
	now := after["pc"][x.model]
	kept := after["pc"][x.keptTag()]

	var got fate
	switch {
	case kept == x.version && now != x.version && now != "":
		got = isKeptToo
	case kept != "":
		got = fate(fmt.Sprintf("the tag has %.8q and the kept tag %.8q, where it had %.8q", now, kept, x.version))
	case now == x.version:
		got = stays
	case now == "":
		got = goes
	default:
		got = isReplaced
	}

	if slices.Contains(x.fates(), got) {
		return ""
	}
	return fmt.Sprintf("got %q, want one of %q", got, x.fates())
}

// faultOnMac checks that a command has its effect on the other machine, even if pc keeps its model.
func (x *trial) faultOnMac(after stores) string {
	now := after["mac"][x.model]
	isOneOfOllamas := slices.Contains(ollamasWays, x.way)
	wantsNewVersion := isOneOfOllamas && x.entry == "mac" && x.command != rmModel
	wantsSameVersion := x.command == placeOnMac || x.command == moveToMac

	switch {
	case after["mac"][x.keptTag()] != "":
		return "got the kept tag on the mac, want it only on pc"
	case wantsNewVersion && (now == "" || now == x.version):
		return fmt.Sprintf("got %.8q on the mac, want a new version", now)
	case wantsSameVersion && now != x.version:
		return fmt.Sprintf("got %.8q on the mac, want pc's %.8q", now, x.version)
	}
	return ""
}

func (x *trial) faultInOutput(after stores) string {
	isRefusal := x.result.hasFailed && x.choosesNoMachine() && slices.Contains(ollamasWays, x.way) && x.command != pullIt
	switch {
	case after["pc"][x.keptTag()] != "" && !strings.Contains(x.result.output, x.keptTag()):
		return "got no word of the kept tag, want " + x.keptTag() + " in the output"
	case isRefusal && !strings.Contains(x.result.output, "pc"):
		return "got a refusal without a machine's name, want pc in it"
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
			h.cluster.Await("pc to learn of its removal", func() bool { return pc.View().SelfNode().State == cluster.Removed })
			h.header = http.Header{cluster.UnaddressedHeader: {"1"}}
			if result := h.send(onNodesPort, "pc", "bob", command, model); !strings.Contains(result.output, "pc has left the cluster") {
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
		for node, want := range map[string]string{"pc": pulled, "mac": created, "nas": created} {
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

func TestAUserOfConnectCanChangeTheirOwnModelsWithoutAQuorum(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		h := startHousehold(t, c)
		h.publish("pulled:1")
		h.laptop("pc", "alice")
		h.laptop("pc", "bob")
		c.Node("mac").PowerOff()
		c.Node("nas").PowerOff()
		c.Await("the loss of the quorum", func() bool { return !c.Node("pc").View().Quorum })

		for _, step := range []struct {
			user      string
			command   modelCommand
			model     string
			isRefused bool
		}{
			{"alice", createIt, "created:1", false},
			{"bob", rmModel, "created:1", true},
			{"alice", copyToIt, "created:1", false},
			{"alice", rmModel, "created:1", false},
			{"alice", pullIt, "pulled:1", false},
			{"alice", rmModel, "pulled:1", false},
		} {
			if got := h.send(throughConnect, "pc", step.user, step.command, step.model); got.hasFailed != step.isRefused {
				t.Errorf("%s of %s by %s: got %s, want a refusal: %t", step.command, step.model, step.user, got, step.isRefused)
			}
		}
	})
}
