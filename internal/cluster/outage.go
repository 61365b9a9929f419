package cluster

// Outage says why a replica serves no requests now. It is "" for a replica that does.
type Outage string

// The values of Outage.
const (
	OutageAway          Outage = "away"    // its node is absent, which was expected
	OutageOffline       Outage = "offline" // its node has failed
	OutageStopping      Outage = "stopping"
	OutageDrained       Outage = "drained"
	OutageReserved      Outage = "reserved"
	OutageEngineOffline Outage = "engine_offline"
	OutageCannotRun     Outage = "cannot_run" // the model is split, and no set of nodes can run it now
)

// Outage returns what keeps the replica from serving a request. A request waits for a sleeping node to wake and for an engine to start,
// so neither is an outage.
func (r Replica) Outage() Outage {
	n := r.Node
	absenceIsExpected := n.Asleep || n.Leaving || n.MayVanish()

	switch {
	case n.Wakeable() && n.State == Active:
		return ""
	case n.Condition == Dead && absenceIsExpected:
		return OutageAway
	case n.Condition == Dead:
		return OutageOffline
	case n.Leaving:
		return OutageStopping
	case n.State != Active:
		return OutageDrained
	case n.Unavailable != "" && !r.IsFallback():
		return OutageReserved
	case r.Engine == nil || r.Engine.Condition == EngineDown:
		return OutageEngineOffline
	case r.Model.CannotRun:
		return OutageCannotRun
	}
	return ""
}
