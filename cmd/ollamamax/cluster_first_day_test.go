package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

func TestALaptopThatIsAwaySuggestsNothingThatHarmsTheCluster(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		hasBattery := func(s *clustertest.Setup) {
			s.Machine = machinetest.New("c", "windows", "amd64", 32).Disk(500).Power(0, 1).System()
		}
		laptop := c.Start(3, clustertest.Only("c", hasBattery))[2]
		time.Sleep(time.Minute)
		laptop.Isolate()
		time.Sleep(5 * time.Minute)

		for _, line := range []string{"status", "doctor", "faults"} {
			got := tr.grep(laptop, line, 0, "Wi-Fi")
			for _, word := range []string{"recover", "remove", "critical", "WARN", "FIX"} {
				if strings.Contains(got, word) {
					t.Errorf("%s: got\n%swant no %q", line, got, word)
				}
			}
		}
	})
}

func TestTheDoctorOfALaptopSeesThatTheOtherNodeHasCrashed(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		hasBattery := func(s *clustertest.Setup) {
			s.Machine = machinetest.New("b", "windows", "amd64", 32).Disk(500).Power(0, 1).System()
		}
		nodes := c.Start(2, clustertest.Only("b", hasBattery))
		time.Sleep(time.Minute)
		nodes[0].Kill()
		time.Sleep(time.Minute)
		newTranscript(t).grep(nodes[1], "doctor", 1, "^FIX +a:")
	})
}

func TestWithoutAQuorumTheDoctorDoesNotSuggestRemovingANode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		nodes[1].PowerOff()
		time.Sleep(20 * time.Second)
		command(t, nodes[0], "doctor", 1, "remove b")

		nodes[2].PowerOff()
		time.Sleep(time.Minute)
		if got := command(t, nodes[0], "doctor", 1, "recover --help"); strings.Contains(got, "remove") {
			t.Errorf("got\n%swant no command that needs a quorum", got)
		}
	})
}

func TestTheAuditLogHasNamesInsteadOfIDs(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(2)
		a, b := nodes[0], string(nodes[1].ID())
		for _, line := range []string{"key create ann", "key change ann --role viewer", "key rotate ann", "key revoke ann", "drain " + b} {
			command(t, a, line, 0)
		}

		tr.mask(`(token) [a-z2-7]{8}  `, "$1 TOKEN-ID  ")
		got := tr.run(a, "audit", 0)
		if strings.Contains(got, b) {
			t.Errorf("got\n%swant no id of a node", got)
		}

		command(t, a, "key create bob", 0)
		id := gjson.Get(command(t, a, "key list --json", 0), `keys.#(user=="bob").id`).Str
		if id == "" || !strings.Contains(command(t, a, "audit", 0), id) {
			t.Errorf("got no entry with the new key's id %q, want one, because a user can have several keys", id)
		}
	})
}

func TestAClientThatSendsTheIDOfItsKeyIsToldSo(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, func(s *clustertest.Setup) { s.Config.Access.Mode = "required" })[0]
		command(t, a, "key create ann", 0)
		id := gjson.Get(command(t, a, "key list --json", 0), "keys.0.id").Str
		refusal := a.Ask("GET", "/api/tags", "", "Authorization", "Bearer "+id)
		newTranscript(t).response("GET /api/tags with the id of a key", refusal, http.StatusUnauthorized)
	})
}
