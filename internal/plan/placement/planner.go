package placement

import (
	"cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const defaultContext = 4096 // tokens

// planner makes one plan. It indexes the input, and counts a planned action as if it were running already.
type planner struct {
	cfg Config
	in  Input

	digests  map[string]*digestInfo
	nodes    map[cluster.NodeID]*nodeWork
	targets  map[target]targetWork // the targets of running actions; no other action is planned for them
	changing map[string]bool       // models, by canonical name, of which a replica is being fetched or removed
	failed   map[step]bool         // the actions that have failed recently
	left     map[step]cluster.Left // what the running fetches that report their progress still have to copy

	plan []Action
}

// digestInfo is what the nodes report about a digest under any name.
type digestInfo struct {
	size      int64
	footprint *cluster.Footprint
	listed    bool            // some node holds it, even if that node is dead
	mlx       bool            // it needs an Ollama with MLX
	requires  string          // the oldest version of Ollama that can run it
	blobs     []string        // the beginnings of the digests of those of its blobs that are known
	holders   []*cluster.Node // Ollamas with undamaged files, on nodes that are not dead
}

// nodeWork is what is under way on a node. Sizes are in bytes. The spool is the folder into which a node downloads a model's files
// (blobs), before it copies them into its engine's folder.
type nodeWork struct {
	fetches      int             // number of models being fetched
	onlySourceOf map[string]bool // digests being fetched elsewhere that only this node holds

	managed    int64 // taken by the managed replicas
	toSpool    int64 // still to be written into the spool
	toEngine   int64 // still to be copied from the spool into the engine's folder
	unreported int64 // the part of toSpool that belongs to fetches without a progress report
	inSpool    int64 // already in partial blobs, except those of fetches with a progress report
	loading    int64 // memory that the models being loaded will take
}

// target is a model on a node.
type target struct {
	node  cluster.NodeID
	model string // canonical
}

// targetWork is what is under way for a target.
type targetWork struct {
	removing bool
	fetching string // the digest being fetched, if any
}

// step identifies an action.
type step struct {
	target
	kind   Kind
	digest string
}

func targetOf(a Action) target { return target{a.Node, cluster.CanonicalModel(a.Name)} }
func stepOf(a Action) step     { return step{targetOf(a), a.Kind, a.Digest} }

func newPlanner(cfg Config, in Input) *planner {
	cfg.Context = cmp.Or(cfg.Context, defaultContext)
	p := &planner{
		cfg:      cfg,
		in:       in,
		digests:  map[string]*digestInfo{},
		nodes:    map[cluster.NodeID]*nodeWork{},
		targets:  map[target]targetWork{},
		changing: map[string]bool{},
		failed:   map[step]bool{},
		left:     map[step]cluster.Left{},
	}

	for _, n := range in.View.Nodes {
		p.readModels(n)
		p.readProgress(n)
		p.node(n.ID).managed = managedBytes(n)
	}

	for _, a := range in.Running {
		if a.Size > 0 {
			d := p.digest(a.Digest)
			d.size = max(d.size, a.Size)
		}
		p.countAction(a)
	}

	// The nodes also report the fetches that an earlier leader has begun.
	for _, n := range in.View.Nodes {
		if n.Condition == cluster.Dead {
			continue
		}
		for _, f := range n.Fetches {
			if a := (Action{Kind: Fetch, Node: n.ID, Name: f.Name, Digest: f.Digest}); !in.ignored[targetOf(a)] {
				p.countAction(a)
			}
		}
	}

	for _, a := range in.Failed {
		p.failed[stepOf(a)] = true
	}
	return p
}

// digest returns the entry for a digest, and creates it if there is none.
func (p *planner) digest(digest string) *digestInfo {
	d := p.digests[digest]
	if d == nil {
		d = &digestInfo{}
		p.digests[digest] = d
	}
	return d
}

// node returns the entry for a node, and creates it if there is none.
func (p *planner) node(id cluster.NodeID) *nodeWork {
	work := p.nodes[id]
	if work == nil {
		work = &nodeWork{onlySourceOf: map[string]bool{}}
		p.nodes[id] = work
	}
	return work
}

// readModels adds what a node reports about its models to p.digests.
func (p *planner) readModels(n *cluster.Node) {
	seen := map[string]bool{}
	for _, m := range n.Models {
		if m.Digest == "" {
			continue
		}

		d := p.digest(m.Digest)
		d.size = max(d.size, m.Size)
		d.listed = true
		d.mlx = d.mlx || m.MLX()
		if d.requires == "" && m.Requires != "" {
			d.requires = cluster.ParseRequires(m.Requires)
		}
		if d.blobs == nil && m.Blob != "" {
			d.blobs = []string{m.Blob}
		}
		d.footprint = p.saferFootprint(d.footprint, m.Footprint)

		// A node that has the digest under several names counts as one holder.
		isHolder := n.Condition != cluster.Dead && isOllama(n) && !m.Damaged
		if isHolder && !seen[m.Digest] {
			d.holders = append(d.holders, n)
			seen[m.Digest] = true
		}
	}
}

// readProgress notes how far a node's fetches have come.
func (p *planner) readProgress(n *cluster.Node) {
	for _, f := range n.Fetches {
		// If no node holds the model yet, only the fetch knows its size.
		d := p.digest(f.Digest)
		d.size = max(d.size, f.Size)
		if f.Left != nil {
			p.left[stepOf(Action{Kind: Fetch, Node: n.ID, Name: f.Name, Digest: f.Digest})] = *f.Left
		}
	}

	for _, b := range n.Blobs {
		if b.State == cluster.BlobPartial {
			work := p.node(n.ID)
			work.inSpool = addSizes(work.inSpool, min(b.Have, b.Size))
		}
	}
}

// countAction counts an action as under way. A fetch counts once, though the leader and the node both report it.
func (p *planner) countAction(a Action) {
	t := targetOf(a)
	n := p.node(a.Node)
	work := p.targets[t]

	switch a.Kind {
	case Remove:
		work.removing = true
		p.changing[t.model] = true
	case Load:
		n.loading = addSizes(n.loading, p.memoryToLoad(a.Digest))
	case Fetch:
		if work.fetching == a.Digest {
			break
		}
		work.fetching = a.Digest
		p.changing[t.model] = true
		n.fetches++
		p.countBytes(a)
		if sources, _ := p.sources(a.Digest); len(sources) == 1 {
			p.node(sources[0].ID).onlySourceOf[a.Digest] = true
		}
	}
	p.targets[t] = work
}

// countBytes counts the disk space that a fetch will still take.
func (p *planner) countBytes(fetch Action) {
	size := p.size(fetch.Digest)
	n := p.node(fetch.Node)

	if left, reported := p.left[stepOf(fetch)]; reported {
		toSpool := min(max(left.Spool, 0), size)
		toEngine := min(max(left.Engine, 0), size)
		downloaded := size - toSpool
		n.toSpool = addSizes(n.toSpool, toSpool)
		n.toEngine = addSizes(n.toEngine, toEngine)
		n.inSpool = max(n.inSpool-downloaded, 0)
		return
	}

	// Without a progress report, everything that the node lacks is assumed to be still to come.
	if node := p.in.View.Node(fetch.Node); node != nil {
		size = p.missingBytes(node, fetch.Digest)
	}
	n.toSpool = addSizes(n.toSpool, size)
	n.toEngine = addSizes(n.toEngine, size)
	n.unreported = addSizes(n.unreported, size)
}

// addAction plans an action and returns true, unless something is under way for its target, or the action failed recently.
func (p *planner) addAction(a Action) bool {
	if p.busy(targetOf(a)) || p.failed[stepOf(a)] {
		return false
	}
	p.countAction(a)
	p.plan = append(p.plan, a)
	return true
}

func (p *planner) busy(t target) bool {
	_, busy := p.targets[t]
	return busy
}

// isFetching reports whether any node is fetching the digest.
func (p *planner) isFetching(digest string) bool {
	for _, work := range p.targets {
		if work.fetching == digest {
			return true
		}
	}
	return false
}

// sources returns the alive nodes that can send a digest, and whether a suspect node holds it too, which may soon be back.
func (p *planner) sources(digest string) (alive []*cluster.Node, suspect bool) {
	for _, n := range p.digest(digest).holders {
		if n.Engine.NoCopies != nil {
			continue
		}
		if n.Condition == cluster.Alive {
			alive = append(alive, n)
		} else {
			suspect = true
		}
	}
	return alive, suspect
}

// saferFootprint chooses between two reports on a model. One that a node has measured comes first, and then the larger one.
func (p *planner) saferFootprint(known, other *cluster.Footprint) *cluster.Footprint {
	isBetter := other.Memory(p.cfg.Context) > known.Memory(p.cfg.Context)
	if known.IsMeasured() != other.IsMeasured() {
		isBetter = other.IsMeasured()
	}

	if isBetter {
		return other
	}
	return known
}
