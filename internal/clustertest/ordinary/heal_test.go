package ordinary

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/shirou/gopsutil/v4/sensors"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/fault/incident"
	"github.com/ollamamax/ollamamax/internal/fault/signals"
)

// patient is a machine that starts its own engine and is the leader of its cluster. It watches itself and heals itself
// like a node of internal/node.
type patient struct {
	t        *testing.T
	node     cluster.Node // without what it tells of itself
	others   []*cluster.Node
	engine   atomic.Pointer[signals.Engine]
	files    files
	celsius  atomic.Int64
	hardware atomic.Pointer[cluster.Machine]
	folder   string
	signals  *signals.Watch
	found    *incident.Watcher
	worker   *heal.Worker
	treated  []cluster.RemedyKind // in the order of the remedies
	shutdown func()
}

// files is a file system whose content changes.
type files struct{ atomic.Pointer[fstest.MapFS] }

func (f *files) Open(name string) (fs.File, error) { return f.Load().Open(name) }

func newPatient(t *testing.T) *patient {
	engine := cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: "0.40", Condition: cluster.EngineReady, Ours: true}
	p := &patient{t: t, folder: t.TempDir()}
	p.node = cluster.Node{ID: "a", Name: "a", Condition: cluster.Alive, State: cluster.Active, Engine: &engine, Models: []cluster.Model{{Name: "m"}, {Name: "large"}}}
	for _, name := range []string{"b", "c", "d"} {
		other := p.node
		other.ID, other.Name = cluster.NodeID(name), name
		p.others = append(p.others, &other)
	}
	p.engine.Store(&signals.Engine{Engine: engine})
	p.files.Store(&fstest.MapFS{})
	p.celsius.Store(50)
	p.hardware.Store(&cluster.Machine{})
	p.start()
	return p
}

func (p *patient) start() {
	nothing := func(context.Context) error { return nil }
	log := slog.New(slog.DiscardHandler)
	p.signals = signals.New(signals.Deps{
		Engine: func() signals.Engine { return *p.engine.Load() }, Machine: p.machine,
		Root: &p.files, OpenForWriting: func() error { return nil }, Changed: func() {},
		Temperatures: func(context.Context) ([]sensors.TemperatureStat, error) {
			return []sensors.TemperatureStat{{SensorKey: "cpu", Temperature: float64(p.celsius.Load()), Critical: 100}}, nil
		},
	})
	p.found = incident.New(incident.Deps{
		Log: log, Notify: func(_ time.Time, _, _ []cluster.Incident) {}, Facts: func() incident.Facts { return incident.Facts{View: p.view()} },
		File: filepath.Join(p.folder, "faults.json"), VersionsFile: filepath.Join(p.folder, "versions.json"),
	})
	p.worker = heal.NewWorker(heal.WorkerDeps{
		Log: log, File: filepath.Join(p.folder, "remedies.json"), Idle: func() bool { return true }, Changed: func() {}, Free: nothing,
		Reload:   func(context.Context, []string) error { return nil },
		Check:    func(context.Context, []string) error { return nil },
		Load:     func(context.Context, []string) error { return errors.New("it is still too large") },
		Restart:  func(context.Context, bool) error { return nil },
		Spared:   func() bool { return true },
		Evidence: p.signals.Evidence,
		Machine:  p.machine,
		Has: func(class cluster.FaultClass) bool {
			return slices.ContainsFunc(p.signals.Symptoms(), func(s cluster.Symptom) bool { return s.Class == class })
		},
	})
	ctx, cancel := context.WithCancel(p.t.Context())
	var running sync.WaitGroup
	running.Go(func() { p.signals.Run(ctx) })
	running.Go(func() { p.found.Run(ctx) })
	running.Go(func() { p.worker.Run(ctx) })
	p.shutdown = func() { cancel(); running.Wait() }
}

func (p *patient) machine() cluster.Machine { return *p.hardware.Load() }

func (p *patient) view() *cluster.View {
	self := p.node
	self.Machine = p.machine()
	self.Symptoms, self.Paces, self.Remedies, self.Unavailable = p.signals.Symptoms(), p.signals.Paces(), p.worker.Done(), p.worker.Resting()
	v := cluster.NewView("a", time.Now(), append([]*cluster.Node{&self}, p.others...))
	v.Quorum = true
	return v
}

// live lets time pass, in which the leader heals what it can. each is called every second.
func (p *patient) live(d time.Duration, each func()) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		if each != nil {
			each()
		}
		for _, t := range heal.Next(heal.Input{Now: time.Now(), View: p.view(), Incidents: p.found.Incidents()}) {
			if before := len(p.worker.Done()); t.Node == "a" {
				_ = p.worker.Do(p.t.Context(), t.Remedy)
				if len(p.worker.Done()) > before { // also a remedy that did not help
					p.treated = append(p.treated, t.Kind)
				}
			}
		}
	}
}

// writes has the engine generate a response at a speed.
func (p *patient) writes(perSecond int) func() {
	return func() {
		if time.Now().Second()%5 == 0 {
			p.signals.NoteResponse(signals.Response{Model: "m:latest", Prompt: 100, Tokens: 4 * perSecond, Took: 4 * time.Second, Together: 1})
		}
	}
}

// counts sets what Linux has counted.
func (p *patient) counts(vmstat string) {
	p.files.Store(&fstest.MapFS{"proc/vmstat": {Data: []byte(vmstat)}})
}

func TestNobodyHealsWhatIsNotBroken(t *testing.T) {
	for promise, c := range map[string]struct {
		live func(p *patient)
		want []cluster.RemedyKind
	}{
		"the owner plays a game for an hour, and the engine is half as fast": {live: func(p *patient) {
			p.live(10*time.Minute, p.writes(40))
			p.live(time.Hour, p.writes(18))
		}},
		"somebody tries a model that is too large, three times": {live: func(p *patient) {
			for range 3 {
				p.signals.NoteResponse(signals.Response{Model: "large:latest", Error: "model requires more system memory (40 GiB) than is available (12 GiB)"})
				p.live(10*time.Second, nil)
			}
			p.live(time.Hour, nil)
		}, want: []cluster.RemedyKind{cluster.CheckModel}},
		"a fast processor is at its limit whenever it works": {live: func(p *patient) {
			p.live(2*time.Minute, nil)
			p.live(2*time.Hour, func() {
				if p.celsius.Store(99); p.worker.Resting() != "" {
					p.celsius.Store(50)
				}
			})
		}, want: []cluster.RemedyKind{cluster.Rest, cluster.Rest}},
		"a thin laptop is hot while it works": {live: func(p *patient) {
			p.hardware.Store(&cluster.Machine{Portable: true})
			p.live(2*time.Minute, nil)
			p.celsius.Store(99)
			p.live(time.Hour, nil)
		}},
		"the system ends a browser that took all memory": {live: func(p *patient) {
			p.counts("oom_kill 0\nallocstall_normal 0\n")
			p.live(time.Minute, nil)
			p.counts("oom_kill 1\nallocstall_normal 9\n")
			p.live(time.Hour, nil)
		}, want: []cluster.RemedyKind{cluster.FreeMemory}},
		"the driver of the graphics card is updated, and works on until the next start": {live: func(p *patient) {
			p.hardware.Store(&cluster.Machine{Accelerators: []cluster.Accelerator{{Use: cluster.Used, Cause: cluster.CauseDriverUpdated}}})
			p.live(time.Hour, nil)
		}},
		"OllamaMax is updated while an engine is frozen, and both are well afterwards": {live: func(p *patient) {
			frozen := *p.engine.Load()
			well := frozen
			frozen.Condition = cluster.EngineSilent
			p.engine.Store(&frozen)
			p.live(70*time.Second, nil) // until the fault is known, and not yet treated
			p.shutdown()
			time.Sleep(time.Hour)
			p.engine.Store(&well)
			p.start()
			p.live(time.Minute, nil)
		}},
	} {
		t.Run(promise, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPatient(t)
				defer func() { p.shutdown() }()
				c.live(p)
				if !slices.Equal(p.treated, c.want) {
					t.Errorf("treated with %v, want %v", p.treated, c.want)
				}
			})
		})
	}
}
