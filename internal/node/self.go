package node

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/schedule/availability"
	"github.com/ollamamax/ollamamax/internal/view"
)

func (n *Node) newView() *view.Builder {
	n.viewChanged = make(chan struct{}, 1)
	return view.New(view.Deps{
		Log:    n.log,
		Folder: filepath.Join(n.cfg.Node.DataDir, datadir.Peers),
		Self:   n.self,
		Load:   n.load,
		Judge:  n.health.Judge,
		Risk:   n.risk,
		Mark:   n.waker.Mark,
		Agreed: func() (*cluster.State, view.Agreement) {
			now := n.member.Agreed()
			return n.member.State(), view.Agreement{
				Leader: now.Leader,
				Term:   now.Term,
				Quorum: now.Quorum,
				Voters: now.Voters,
				Apart:  now.Apart,
			}
		},
		Published: func(urgent bool) {
			if urgent {
				n.heartbeats.Notify()
			}
			n.activateOnNews()
			select {
			case n.viewChanged <- struct{}{}:
			default:
			}
			n.promptCache.Notify()
			n.presence.Notify()
			n.settings.Notify()
			n.scheduler.Notify() // a request that waited for a node may find it now
		},
	})
}

// View returns this node's current view of the cluster.
func (n *Node) View() *cluster.View { return n.view.View() }

// State returns what the cluster has agreed on, as far as this node knows. It must not be changed.
func (n *Node) State() *cluster.State { return n.member.State() }

// touch asks for a new View. It never blocks.
func (n *Node) touch() { n.view.Touch() }

// rebuild publishes a new View at once.
func (n *Node) rebuild() { n.view.Publish() }

// self describes this machine for the View.
func (n *Node) self() *cluster.Node {
	self := &cluster.Node{
		ID:           n.id,
		Name:         n.member.WantedName(),
		Version:      n.version,
		APIAddr:      hostaddr.OnNetwork(n.computer.Network, n.Addr()),
		APITLS:       n.cfg.API.TLS.On(),
		StateFormat:  cluster.StateFormat,
		Incarnation:  n.member.Incarnation(),
		P2PAddrs:     n.member.Addrs(),
		Boot:         n.boot,
		Labels:       n.settings.Now().Node.Labels,
		Machine:      n.counted(n.machine.Latest()),
		EngineState:  n.engines.MainState(),
		OtherEngines: n.engines.Others(),
		Symptoms:     n.symptoms(),
		Paces:        n.signals.Paces(),
		Forecasts:    n.forecasts.Forecasts(),
		Unusual:      n.forecasts.Unusual(),
		Lends:        n.lender.Lends(),
	}
	n.fallbacks.Describe(self.OtherEngines)
	self.Loaded = append(n.machine.Believed(self.Loaded), n.split.Loaded()...)
	if n.gateway != nil { // the first View is older than the gateway
		self.Demand = n.gateway.Demand()
	}
	self.Remedies, self.HandsOff = n.healWorker.Done(), n.settings.Now().Fault.Healing == config.HealingOff
	kept := cluster.Because(n.healWorker.Resting())
	self.APIFingerprint = n.fingerprint()
	self.BadSettings = n.settings.Mistake()
	self.NotAboveGPUPercent = n.settings.Now().Schedule.Availability.NotAboveGPUPercent
	n.describeModels(self)
	n.describeCache(self)
	n.local.Describe(self)
	self.LastUsed = n.local.LastUsed()
	self.Spare = n.spare(self)
	n.describeSleep(self)
	n.describePresence(self)
	if out := n.unavailable.Load(); out != nil && out.Cause != "" {
		kept = *out
	}
	self.ReservedUntil = n.reservation.Until(time.Now())
	if !self.ReservedUntil.IsZero() {
		kept = availability.Held(self.ReservedUntil)
	}
	self.UnavailableCause, self.Unavailable = kept.Cause, kept.Text
	if stillLoaded := n.stillLoaded.Load(); stillLoaded != nil && kept.Cause != "" {
		self.StillLoaded = *stillLoaded
	}
	if removed := n.member.Removed(); removed != "" {
		self.State, self.Cause, self.Why = cluster.Removed, cluster.CauseOther, removed
	}
	return self
}

// load returns how busy this node is.
func (n *Node) load() view.Load {
	return view.Load{
		Slots:   cluster.Slots{Busy: n.engines.Busy(""), Total: n.engine.Slots()},
		Others:  n.engines.OthersBusy(),
		Queue:   n.scheduler.Length(),
		Leaving: n.stopping.Load(),
		Idle:    n.engines.Idle() && !n.promptCache.HandsOver(),
	}
}

const (
	availableEvery   = 5 * time.Second
	availableTimeout = 3 * time.Second // for the programs that report the battery and the GPU's load
)

// keepAvailable checks periodically whether the owner lets the cluster use the engine, and unloads the cluster's models when the owner
// needs the memory. It runs until ctx ends.
func (n *Node) keepAvailable(ctx context.Context) {
	var watch *availability.Watch
	var watched *config.Config
	var last cluster.Reason
	look := func() {
		if now := n.settings.Now(); now != watched {
			watch, watched = availability.New(now.Schedule.Availability, n.machine), now
		}
		once, cancel := context.WithTimeout(ctx, availableTimeout)
		defer cancel()
		why := watch.Look(once, time.Now(), n.engines.BusyHere() || !n.lender.Idle())
		if why != last {
			last = why
			n.unavailable.Store(&why)
			n.touch()
			n.log.Info("the engine's availability to the cluster has changed", "unavailable", why.Text)
		}
		until := n.reservation.Until(time.Now())
		if !until.Equal(n.View().SelfNode().ReservedUntil) {
			n.touch()
		}
		var released bool
		var kept []string
		if !until.IsZero() || watch.NeedsMemory() {
			released, kept = n.releaseMemory(ctx)
		}
		if released && until.IsZero() {
			watch.Unloaded()
		}
		n.stillLoaded.Store(&kept)
		if !slices.Equal(kept, n.View().SelfNode().StillLoaded) {
			n.touch()
		}
		n.saveClaims()
	}
	look()
	periodic.Every(ctx, availableEvery, look)
}

// demandEvery is how often the node checks whether its clients' demand for models differs from what it has reported.
const demandEvery = 10 * time.Second

func (n *Node) reportDemand(ctx context.Context) {
	periodic.Every(ctx, demandEvery, func() {
		if self := n.View().SelfNode(); self != nil && !slices.Equal(self.Demand, n.gateway.Demand()) {
			n.touch()
		}
	})
}
