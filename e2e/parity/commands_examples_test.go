package parity

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// Few seeds draw a deletion on one machine after a create, an update or a second pull on another.
func TestExamplesOfDeletionsOnAnotherMachine(t *testing.T) {
	testenv.Tier(t, "parity")
	install(t)
	needMountNamespaces(t)

	const earlier = "medium-chat"
	pull := func(at, name string) command { return command{at: at, port: takenPort, verb: "pull", name: name} }
	rm := func(at string, p port, name string) command { return command{at: at, port: p, verb: "rm", name: name} }
	create := command{at: pc, port: takenPort, verb: "create", name: "mine", base: earlier, system: "x"}

	for name, actions := range map[string][]homeAction{
		"two machines ask":    {pull(pc, "tiny"), pull(nas, "tiny"), rm(pc, takenPort, "tiny"), rm(nas, takenPort, "tiny")},
		"a created original":  {create, rm(nas, takenPort, "mine"), rm(laptop, clusterPort, "mine"), rm(pc, takenPort, "mine")},
		"an updated original": {release{earlier}, update{at: nas}, rm(nas, clusterPort, earlier), rm(pc, takenPort, earlier)},
		"two machines without a quorum": {
			pull(pc, "tiny"), departure{nas, shutsDown}, release{"tiny"}, pull(laptop, "tiny"), rm(pc, takenPort, "tiny"), reunion{},
		},
		"changes directly in Ollama": {
			create,
			directCommand{command{at: pc, port: enginePort, verb: "create", name: "mine", base: earlier, system: "y"}},
			directCommand{rm(pc, enginePort, "mine")},
			clusterDeletion{laptop, "mine"},
			deletionEverywhere{laptop, "mine"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			setup := homeSetup{
				machines: []string{nas, pc, laptop},
				takeover: true,
				earlier:  []earlierModel{{pc, earlier, version{earlier, firstEdition}}},
			}
			playExample(t, setup, actions)
		})
	}
}

// Few seeds draw a command under the very name of an original or a pulled model, at the right node and with the right key.
func TestExamplesOfCommandsThatSpareAModel(t *testing.T) {
	testenv.Tier(t, "parity")
	install(t)
	needMountNamespaces(t)

	const tuned = "medium"
	by := func(guest, at, verb, name string) command {
		return command{at: at, port: connectPort, guest: guest, verb: verb, name: name}
	}
	from := func(base, system string, c command) command {
		c.base = base
		c.system = system
		return c
	}
	onPort := func(at, verb, name string) command { return command{at: at, port: takenPort, verb: verb, name: name} }

	atName := func(at, verb, name string) command {
		return command{at: at, port: takenPort, guest: anybody, verb: verb, name: name}
	}

	for name, actions := range map[string][]homeAction{
		"an rm through connect": {by(ann, pc, "rm", tuned), by(ann, nas, "rm", tuned)},
		"commands at ollamamax.local": {
			atName(pc, "rm", tuned), from(tuned, "x", atName(pc, "create", "mine")), from(tuned, "y", atName(pc, "create", "mine")),
			atName(pc, "rm", "mine"), atName(pc, "pull", tuned),
		},
		"a create through connect": {
			from(tuned, "x", by(ann, pc, "create", tuned)), by(ann, pc, "pull", "tiny"), from("tiny", "", by(ann, pc, "cp", tuned)),
		},
		"a pull through connect over an edited model": {by(ann, pc, "pull", tuned), by(ann, nas, "pull", tuned), clusterPull{nas, tuned}},
		"pulls of a new version": {
			onPort(pc, "pull", "tiny"),
			release{"tiny"},
			onPort(nas, "pull", "tiny"), atName(nas, "pull", "tiny"), by(ann, nas, "pull", "tiny"),
			removal{nas, "tiny", pc},
		},
		"two keys": {
			from(tuned, "x", by(ann, pc, "create", "mine")), from(tuned, "y", by(bob, pc, "create", "mine")), by(ann, nas, "rm", "mine"),
		},
		"a replica in use": {
			onPort(pc, "pull", "tiny"), departure{pc, travels}, onPort(nas, "run", "tiny"), onPort(pc, "rm", "tiny"), reunion{},
		},
		"a create on port 11434": {
			onPort(nas, "pull", "tiny"), from("tiny", "x", onPort(pc, "create", "tiny")),
			keepAliveRequest{pc, takenPort, "tiny", "Hello", forEver},
			keepAliveRequest{nas, takenPort, "tiny", "Hello", forEver},
			onPort(pc, "rm", "tiny"),
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			setup := homeSetup{
				machines:  []string{nas, pc},
				takeover:  true,
				hasGuests: true,
				earlier:   []earlierModel{{pc, tuned, version{tuned, "made on pc"}}},
			}
			playExample(t, setup, actions)
		})
	}
}

func playExample(t *testing.T, setup homeSetup, actions []homeAction) {
	var steps []homeStep
	for i, action := range actions {
		steps = append(steps, homeStep{i + 1, action})
	}

	r := playHome(t, setup, steps)
	r.excuses.count()
	for _, f := range r.found {
		t.Errorf("BROKEN %s: %s", f.rule, f.detail)
	}
}
