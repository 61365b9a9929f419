package parity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// The machines of a home. Only the NAS stays on, so it is the only voter.
const nas, pc, laptop = "nas", "pc", "laptop"

// ownNames are the names that no registry has.
var ownNames = []string{"mine", "draft"}

var allNames = slices.Concat(registryNames, ownNames)

// homeSetup is what a home has before its first step.
type homeSetup struct {
	seed        int // decides the identities of the nodes
	machines    []string
	noEngine    string // a machine without an Ollama, or ""
	directNames bool   // names begin with the registry's host; otherwise models.mirror finds it
	smallDisks  bool   // each machine has a disk of its own, which a step can fill
	takeover    bool   // each node with an engine also serves Ollama's port
	hasGuests   bool   // some commands come through `ollamamax connect` or ollamamax.local
	latency     time.Duration
	earlier     []earlierModel
}

// earlierModel is a model from before the installation.
type earlierModel struct {
	machine, name string
	version
}

func (s homeSetup) String() string {
	text := fmt.Sprintf("%s, without an engine: %q, direct names: %t, small disks: %t, takeover: %t, guests: %t, latency: %v",
		strings.Join(s.machines, " and "), s.noEngine, s.directNames, s.smallDisks, s.takeover, s.hasGuests, s.latency)
	for _, e := range s.earlier {
		text += fmt.Sprintf("\n%s had %s before the installation (%s)", e.machine, e.name, e.version)
	}
	return text
}

// A homeAction holds all that was drawn for it, so it can be played without the others. It does nothing where it makes no sense,
// such as on a machine that is off.
type homeAction interface {
	fmt.Stringer
	play(*home)
}

type homeStep struct {
	number int
	homeAction
}

func (s homeStep) position() int { return s.number }

// hardship is what goes wrong while one command runs.
type hardship string

const (
	slowLinks    hardship = "over slow links"
	registryDown hardship = "while the registry is down"
	shortOutage  hardship = "with an outage of 2 s in the download"
	longOutage   hardship = "with an outage of 20 s in the download"
	littleDisk   hardship = "with 2 MB of free disk space"
	ctrlC        hardship = "with Ctrl-C in the download"
)

// homeDice remember what earlier steps have probably done, so that most steps meet a model and a machine that is on.
type homeDice struct {
	dice
	setup   homeSetup
	names   []string // that a machine may have; a name that was used often is there often
	missing string   // the machine that is off or away
	isOff   bool
}

func drawHome(seed int) (homeSetup, []homeStep) {
	r := &homeDice{dice: dice{rand.New(rand.NewPCG(uint64(seed), 1))}}
	r.setup.seed = seed
	r.drawSetup()

	var actions []homeAction
	for count := r.between(7, 9); len(actions) < count; {
		actions = append(actions, r.drawActions()...)
	}
	actions = append(actions, reunion{})

	var steps []homeStep
	for i, action := range actions {
		steps = append(steps, homeStep{i + 1, action})
	}
	return r.setup, steps
}

func (r *homeDice) drawSetup() {
	s := &r.setup
	s.machines = []string{nas, pc, laptop}[:oneOf(r.dice, 1, 2, 2, 2, 3, 3, 3)]
	s.directNames = r.chance(0.4)
	s.smallDisks = r.chance(0.3)
	s.takeover = r.chance(0.85)
	s.hasGuests = r.chance(0.6)
	if len(s.machines) > 1 && r.chance(0.12) {
		s.noEngine = oneOf(r.dice, s.machines...)
	}
	if len(s.machines) > 1 && r.chance(0.2) {
		s.latency = 30 * time.Millisecond
	}

	for _, machine := range s.machines {
		if machine == s.noEngine || r.chance(0.55) {
			continue
		}

		model := r.registryName()
		earlier := earlierModel{machine, model, version{model, firstEdition}}
		if r.chance(0.4) {
			earlier.name = oneOf(r.dice, model, ownNames[0])
			earlier.edition = "made on " + machine
		}
		s.earlier = append(s.earlier, earlier)
		r.names = append(r.names, earlier.name)
	}
}

func (r *homeDice) drawActions() []homeAction {
	if len(r.names) == 0 {
		return []homeAction{r.drawPull(r.registryName())}
	}

	hasPeers := len(r.setup.machines) > 1
	if hasPeers && r.chance(0.22) {
		return []homeAction{r.drawMove()}
	}

	switch n := r.IntN(100); {
	case n < 9:
		return []homeAction{r.drawPull(r.registryName())}
	case n < 17:
		return []homeAction{r.drawPull(r.knownName())}
	case n < 24:
		return []homeAction{r.drawCommand("run", oneOf(r.dice, r.knownName(), r.knownName(), r.registryName()))}
	case n < 39:
		return []homeAction{r.drawCreation()}
	case n < 56:
		return []homeAction{r.drawCommand("rm", r.knownName())}
	case n < 58:
		at := r.machine()
		return []homeAction{listing{at, r.port(at)}}
	case n < 69:
		return []homeAction{r.drawDirectCommand()}
	case n < 72:
		name := r.registryName()
		r.names = append(r.names, name)
		return []homeAction{clusterPull{r.machine(), name}}
	case n < 78:
		at, name := r.machine(), r.knownName()
		return []homeAction{oneOf[homeAction](r.dice, clusterDeletion{at, name}, deletionEverywhere{at, name}, removal{at, name, r.machine()})}
	case n < 89:
		name := r.knownName()
		return []homeAction{r.drawPin(name), r.drawUnload(name)}
	default:
		return r.drawNewVersion()
	}
}

func (r *homeDice) drawCommand(verb, name string) command {
	at := r.machine()
	if r.setup.hasGuests && r.chance(0.45) {
		return r.drawWayOfGuest(command{at: at, guest: oneOf(r.dice, ann, ann, bob), verb: verb, name: name})
	}
	return command{at: at, port: r.port(at), verb: verb, name: name}
}

// drawWayOfGuest draws how a guest reaches the cluster.
func (r *homeDice) drawWayOfGuest(c command) command {
	c.port = oneOf(r.dice, connectPort, connectPort, clusterPort, takenPort)

	hasTakenPort := r.setup.takeover && c.at != r.setup.noEngine
	if c.port == takenPort && !hasTakenPort {
		c.port = clusterPort
	}
	if c.port == takenPort {
		c.guest = anybody
	}
	return c
}

func (r *homeDice) drawPin(name string) keepAliveRequest {
	at := r.machine()
	k := keepAliveRequest{at, r.port(at), name, oneOf(r.dice, "Hello", ""), oneOf(r.dice, forEver, forEver, time.Hour)}
	if r.chance(0.15) {
		k.port = enginePort
	}
	return k
}

// drawUnload draws what ends or shortens a pin with Ollama alone.
func (r *homeDice) drawUnload(name string) homeAction {
	at := r.machine()
	p := r.port(at)
	return oneOf[homeAction](r.dice,
		stopping{at, p, ""},
		stopping{at, p, ""},
		stopping{at, p, name},
		keepAliveRequest{at, p, name, "Hello", 0},
		keepAliveRequest{at, p, name, oneOf(r.dice, "Hello", ""), 20 * time.Minute},
		command{at: at, port: p, verb: oneOf(r.dice, "rm", "run"), name: name},
	)
}

func (r *homeDice) drawPull(name string) command {
	c := r.drawCommand("pull", name)
	c.hardship = oneOf(r.dice, "", "", "", "", slowLinks, slowLinks, registryDown, shortOutage, ctrlC)
	if c.hardship == shortOutage && r.chance(0.15) {
		c.hardship = longOutage
	}
	if r.setup.smallDisks && r.chance(0.4) {
		c.hardship = littleDisk
	}

	if c.hardship != ctrlC && c.hardship != registryDown {
		r.names = append(r.names, name)
	}
	return c
}

func (r *homeDice) drawCreation() command {
	c := r.drawCommand(oneOf(r.dice, "create", "create", "cp"), oneOf(r.dice, ownNames[0], ownNames[0], ownNames[1], r.knownName()))
	c.base = r.knownName()
	c.hardship = oneOf(r.dice, "", "", slowLinks, littleDisk)
	if c.hardship == littleDisk && !r.setup.smallDisks {
		c.hardship = ""
	}
	if c.verb == "create" {
		c.system = fmt.Sprint("Persona ", r.between(1, 9))
	}

	r.names = append(r.names, c.name)
	return c
}

// drawDirectCommand draws a new model, a new version or a deletion.
func (r *homeDice) drawDirectCommand() directCommand {
	c := command{at: r.machine(), port: enginePort, name: r.knownName()}
	switch n := r.IntN(10); {
	case n < 4:
		c.verb = "rm"
	case n < 6 && r.setup.directNames:
		c.verb = "pull"
		c.name = r.registryName()
	default:
		c.verb = "create"
		c.base = c.name
		c.name = oneOf(r.dice, c.base, c.base, ownNames[0], r.knownName())
		c.system = fmt.Sprint("Draft ", r.between(1, 9), " on ", c.at)
	}

	r.names = append(r.names, c.name)
	return directCommand{c}
}

// drawNewVersion publishes a version, and has somebody ask for it.
func (r *homeDice) drawNewVersion() []homeAction {
	name := r.knownName()
	if slices.Contains(ownNames, name) {
		name = r.registryName()
	}

	at := r.machine()
	asks := []homeAction{r.drawPull(name), r.drawPull(name), clusterPull{at, name}, update{at, r.setup.smallDisks}, update{at, false}}
	if r.setup.directNames {
		asks = append(asks, directCommand{command{at: at, port: enginePort, verb: "pull", name: name}})
	}
	return []homeAction{release{name}, oneOf(r.dice, asks...)}
}

// drawMove takes a machine away, or brings it back. At most one is missing at a time.
func (r *homeDice) drawMove() homeAction {
	if r.missing != "" {
		r.missing = ""
		return reunion{}
	}

	d := departure{machine: oneOf(r.dice, r.setup.machines...), way: oneOf(r.dice, shutsDown, losesPower, travels)}
	r.missing = d.machine
	r.isOff = d.way != travels
	return d
}

func (r *homeDice) machine() string {
	isOff := func(machine string) bool { return r.isOff && machine == r.missing }
	return oneOf(r.dice, slices.DeleteFunc(slices.Clone(r.setup.machines), isOff)...)
}

func (r *homeDice) port(machine string) port {
	if r.setup.takeover && machine != r.setup.noEngine && r.chance(0.75) {
		return takenPort
	}
	return clusterPort
}

func (r *homeDice) registryName() string { return oneOf(r.dice, registryNames...) }

func (r *homeDice) knownName() string { return oneOf(r.dice, r.names...) }
