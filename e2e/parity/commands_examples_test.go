package parity

import "testing"

// Few seeds draw a deletion on one machine after a create, an update or a second pull on another.
func TestExamplesOfDeletionsOnAnotherMachine(t *testing.T) {
	install(t, newOllama)
	needMountNamespaces(t)

	const earlier = "medium-chat"
	pull := func(at, name string) command { return command{at: at, port: takenPort, verb: "pull", name: name} }
	rm := func(at string, p port, name string) command { return command{at: at, port: p, verb: "rm", name: name} }
	create := command{at: pc, port: takenPort, verb: "create", name: "mine", base: earlier, system: "x"}

	for name, actions := range map[string][]homeAction{
		"two machines ask":    {pull(pc, "tiny"), pull(nas, "tiny"), rm(pc, takenPort, "tiny"), rm(nas, takenPort, "tiny")},
		"a created original":  {create, rm(nas, takenPort, "mine"), rm(laptop, clusterPort, "mine"), rm(pc, takenPort, "mine")},
		"an updated original": {release{earlier}, update{at: nas}, rm(nas, clusterPort, earlier), rm(pc, takenPort, earlier)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			setup := homeSetup{
				machines: []string{nas, pc, laptop},
				takeover: true,
				earlier:  []earlierModel{{pc, earlier, version{earlier, firstEdition}}},
			}
			var steps []homeStep
			for i, action := range actions {
				steps = append(steps, homeStep{i + 1, action})
			}

			r := playHome(t, setup, steps)
			r.excuses.count()
			for _, f := range r.found {
				t.Errorf("BROKEN %s: %s", f.rule, f.detail)
			}
		})
	}
}
