package node

import (
	"cmp"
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

// newView returns the builder of the View, the immutable snapshot of the cluster from which all decisions are made.
func (n *Node) newView() *view.Builder {
	n.viewChanged = make(chan struct{}, 1)
	n.portMayDiffer = make(chan struct{}, 1)
	return view.New(view.Deps{
		Log:    n.log,
		Folder: filepath.Join(n.cfg.Node.DataDir, datadir.Peers),
		Self:   n.describeSelf,
		Load:   n.load,
		Judge:  n.health.Judge,
		Risk:   n.risk,
		Ask:    n.askForHearsay,
		Mark:   n.waker.Mark,
		Agreed: func() (*cluster.State, view.Agreement) {
			agreed := n.member.RaftStatus()
			return n.member.State(), view.Agreement{
				Leader: agreed.Leader,
				Term:   agreed.Term,
				Quorum: agreed.Quorum,
				Voters: agreed.Voters,
				Apart:  agreed.Apart,
			}
		},
		Published: n.viewPublished,
	})
}

// viewPublished notifies the components that depend on the View. An urgent change is also sent to the other nodes at once.
func (n *Node) viewPublished(urgent bool) {
	if urgent {
		n.heartbeats.Notify()
	}
	n.activateOnChange()

	periodic.Wake(n.viewChanged)
	periodic.Wake(n.portMayDiffer)
	n.promptCache.Notify()
	n.presence.Notify()
	n.settings.Notify()

	// A request that has waited for a node may find it now.
	n.scheduler.Notify()
}

// View returns this node's current view of the cluster.
func (n *Node) View() *cluster.View { return n.view.View() }

// State returns what the cluster has agreed on, as far as this node knows. It must not be changed.
func (n *Node) State() *cluster.State { return n.member.State() }

// invalidateView asks for a new View. It never blocks.
func (n *Node) invalidateView() { n.view.Touch() }

// publishView publishes a new View at once.
func (n *Node) publishView() { n.view.Publish() }

// describeSelf describes this machine for the View.
func (n *Node) describeSelf() *cluster.Node {
	self := &cluster.Node{
		ID:           n.id,
		Name:         n.member.WantedName(),
		Version:      n.version,
		APIAddr:      hostaddr.OnNetwork(n.computer.Network, n.Addr()),
		VPNAddrs:     hostaddr.InVPNs(hostaddr.All(n.computer.Network), n.Addr()),
		APITLS:       n.cfg.API.TLS.On(),
		StateFormat:  cmp.Or(n.computer.StateFormat, cluster.StateFormat),
		Incarnation:  n.member.Incarnation(),
		Left:         n.member.Left(),
		P2PAddrs:     n.member.Addrs(),
		Boot:         n.boot,
		Labels:       n.settings.Current().Node.Labels,
		Machine:      n.withMemorySetting(n.machine.Latest()),
		EngineState:  n.engines.MainState(),
		OtherEngines: n.engines.Others(),
		Symptoms:     n.symptoms(),
		Paces:        n.signals.Paces(),
		Forecasts:    n.forecasts.Forecasts(),
		Unusual:      n.forecasts.Unusual(),
		Lends:        n.lender.Lends(),

		SharedAddress: n.cfg.API.SharedAddress,
	}

	n.fallbacks.Describe(self.OtherEngines)
	self.Loaded = append(n.machine.Believed(self.Loaded), n.split.Loaded()...)

	// The first View is built before the gateway exists.
	if n.gateway != nil {
		self.Demand = n.gateway.Demand()
	}

	self.Remedies = n.healWorker.Done()
	self.HandsOff = n.settings.Current().Fault.Healing == config.HealingOff
	healingReason := cluster.Because(n.healWorker.Resting())
	self.APIFingerprint = n.fingerprint()
	self.NoService = n.cfg.Node.RunDir == ""
	self.PerUser = n.cfg.Node.PerUser
	self.BadSettings = n.settings.NextStartError()
	self.NotAboveGPUPercent = n.settings.Current().Schedule.Availability.NotAboveGPUPercent

	n.describeModels(self)
	n.describeDevices(self)
	n.describeCache(self)
	n.local.Describe(self)
	n.local.DescribeGuests(self, n.member.State().Models)
	n.local.RetireOldVersions(self, n.member.State().Models)
	self.LastUsed = n.local.LastUsed()
	self.Spare = n.spare(self)
	n.describeSleep(self)
	n.describePresence(self)
	n.describeAvailability(self, healingReason)
	return self
}

// describeAvailability adds why the cluster may not use the engine now, if there is a reason. The owner's reservation takes precedence
// over the rules in schedule.availability, and these over healingReason, with which self-healing keeps requests away.
func (n *Node) describeAvailability(self *cluster.Node, healingReason cluster.Reason) {
	reason := healingReason
	if byRule := n.unavailable.Load(); byRule != nil && byRule.Cause != "" {
		reason = *byRule
	}
	self.ReservedUntil = n.reservation.Until(time.Now())
	if !self.ReservedUntil.IsZero() {
		reason = availability.Held(self.ReservedUntil)
	}

	self.UnavailableCause = reason.Cause
	self.Unavailable = reason.Text
	if stillLoaded := n.stillLoaded.Load(); stillLoaded != nil && reason.Cause != "" {
		self.StillLoaded = *stillLoaded
	}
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

// watchAvailability checks periodically whether the owner lets the cluster use the engine, and unloads the cluster's models when the owner
// needs the memory. It runs until ctx ends.
func (n *Node) watchAvailability(ctx context.Context) {
	var watch *availability.Watch
	var watchConfig *config.Config
	var last cluster.Reason
	check := func() {
		// Each change of the configuration has a new pointer.
		if cfg := n.settings.Current(); cfg != watchConfig {
			watch = availability.New(cfg.Schedule.Availability, n.machine)
			watchConfig = cfg
		}

		checkCtx, cancel := context.WithTimeout(ctx, availableTimeout)
		defer cancel()
		isWorking := n.engines.BusyHere() || n.local.WorksInPause() || !n.lender.Idle()
		why := watch.Poll(checkCtx, time.Now(), isWorking)
		if why != last {
			last = why
			n.unavailable.Store(&why)
			n.invalidateView()
			n.log.Info("the engine's availability to the cluster has changed", "unavailable", why.Text)
		}

		reservedUntil := n.reservation.Until(time.Now())
		if !reservedUntil.Equal(n.View().SelfNode().ReservedUntil) {
			n.invalidateView()
		}

		n.freeMemoryForOwner(ctx, watch, !reservedUntil.IsZero())
		n.saveClaims()
	}

	check()
	periodic.Every(ctx, availableEvery, check)
}

// freeMemoryForOwner unloads the cluster's models if the owner has reserved the machine or needs its memory, and records what stays loaded.
func (n *Node) freeMemoryForOwner(ctx context.Context, watch *availability.Watch, isReserved bool) {
	var released bool
	var kept []string
	if isReserved || watch.NeedsMemory() {
		released, kept = n.releaseMemory(ctx)
	}
	if released && !isReserved {
		watch.Unloaded()
	}

	n.stillLoaded.Store(&kept)
	if !slices.Equal(kept, n.View().SelfNode().StillLoaded) {
		n.invalidateView()
	}
}

// demandEvery is how often the node checks whether its clients' demand for models differs from what it has reported.
const demandEvery = 10 * time.Second

func (n *Node) reportDemand(ctx context.Context) {
	periodic.Every(ctx, demandEvery, func() {
		if self := n.View().SelfNode(); self != nil && !slices.Equal(self.Demand, n.gateway.Demand()) {
			n.invalidateView()
		}
	})
}
