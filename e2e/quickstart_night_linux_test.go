package e2e

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidwall/gjson"
)

// This file has what happens to the machines of the quick start: the pulled plugs, and the night.

// theGenerator stands for the name of whichever node generates the response.
const theGenerator = ""

// pullsEveryPlug repeats the guide's last step for each node while that serves the phone, and then for a node that only generates.
func (p *newcomer) pullsEveryPlug(last step) {
	for _, name := range quickStartNodes {
		p.phone.does("signInAt", p.webUI(name))
		p.pullsThePlug(name)
		if _, err := p.onTheLaptop(last); err != nil {
			p.t.Fatal(err)
		}
		p.plugsIn(name)
	}

	// This entry node has no replica.
	p.phone.does("signInAt", p.webUI("tower"))
	p.plugsIn(p.pullsThePlug(theGenerator))
}

func (p *newcomer) webUI(name string) string {
	return fmt.Sprintf("http://10.11.43.%d:11435/ui/", p.nodes[name].number)
}

// pullsThePlug unplugs a node while a response streams to the phone, and expects the phone to get all of it. It returns the node's name.
func (p *newcomer) pullsThePlug(name string) string {
	p.isSlow.Store(true)
	entry, generator, _ := strings.Cut(p.phone.does("ask"), " ")
	if name == theGenerator {
		name = generator
	}
	p.unplugs(name)
	p.isSlow.Store(false)
	at := time.Now()

	p.phone.does("readStory")
	p.t.Logf("entry node %s, generating on %s: the story ended %.1f s after %s was unplugged", entry, generator, time.Since(at).Seconds(), name)
	if name == entry || name == generator {
		p.phone.does("seeFailover", name)
	}
	return name
}

func (p *newcomer) unplugs(name string) { p.home.within(p.home.network, "ip link set "+name+" down") }

func (p *newcomer) plugsIn(names ...string) {
	for _, name := range names {
		p.home.within(p.home.network, "ip link set "+name+" up")
	}
	p.awaitsWholeCluster()
}

func (p *newcomer) awaitsWholeCluster() {
	for name, c := range p.nodes {
		patiently(p.t, name+" sees three nodes and two replicas", func() bool {
			status, _ := c.run("alice", "ollamamax status --json")
			alive := gjson.Get(status, `nodes.#(condition=="alive")#`).Array()
			if len(alive) < len(p.nodes) || !gjson.Get(status, "quorum").Bool() {
				return false
			}

			models, _ := c.run("alice", "ollamamax models --json")
			return gjson.Get(models, `models.#(name%"llama3.2*").replicas.#`).Int() == 2
		})
	}
}

// spendsTheNight suspends both PCs without notice, uses the phone's bookmark, and wakes them again.
func (p *newcomer) spendsTheNight() {
	p.phone.does("openBookmark")
	p.phone.does("seeCalmOverview", "3 nodes")
	p.phone.does("closeTab")

	pcs := []string{"studio", "tower"}
	for _, name := range pcs {
		p.unplugs(name)
		p.nodes[name].root("systemctl kill --signal STOP ollamamax")
	}

	// After a minute, the cluster has raised its alerts.
	time.Sleep(65 * time.Second)
	p.phone.does("openBookmark")
	p.phone.does("seeCalmOverview", "studio and tower are away")
	p.phone.does("ask")
	p.phone.does("readStory")

	mini := p.nodes["mini"]
	status := mini.alice("ollamamax status --json")
	if !gjson.Get(status, "quorum").Bool() || gjson.Get(status, "problems").Int() > 0 {
		p.t.Errorf("at night, got\n%swant a quorum and no fault", mini.alice("ollamamax status; ollamamax faults"))
	}

	for _, name := range pcs {
		p.nodes[name].root("systemctl kill --signal CONT ollamamax")
	}
	p.plugsIn(pcs...)
	p.phone.does("seeCalmOverview", "3 nodes")
}
