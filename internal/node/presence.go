package node

import (
	"context"
	"net/http"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/member/presence"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// A node is intermittent if it is often off, like a PC at night. Unless its settings or a battery decide that, the node learns it
// from its absences.

const absencePath = "/internal/absence" // POST an absence: the caller has missed this node until now

type absence struct {
	For time.Duration `json:"for"`
}

func (n *Node) newPresence() *presence.Tracker {
	wall := n.computer.Wall
	if wall == nil {
		wall = time.Now
	}

	return presence.New(presence.Deps{
		Log:         n.log,
		File:        filepath.Join(n.cfg.Node.DataDir, datadir.Absences),
		View:        n.View,
		Changed:     n.invalidateView,
		Wall:        wall,
		IsNewcomer:  !member.IsMember(n.cfg.Node.DataDir),
		RepairAfter: func() time.Duration { return n.settings.Current().Models.RepairAfter },
		Report: func(ctx context.Context, peer cluster.NodeID, d time.Duration) error {
			return n.peers.Call(ctx, peer, http.MethodPost, absencePath, absence{For: d}, &struct{}{})
		},
	})
}

func (n *Node) serveAbsence(w http.ResponseWriter, r *http.Request) {
	var a absence
	if peercall.Read(w, r, peercall.Small, &a) {
		n.presence.Missed(a.For)
		peercall.Respond(w, struct{}{}, nil)
	}
}

// describePresence adds to the description of this machine whether it is always on or intermittent.
func (n *Node) describePresence(self *cluster.Node) {
	habit := n.presence.Habit()
	alwaysOn := n.settings.Current().Node.AlwaysOn

	switch {
	case alwaysOn == "on" || alwaysOn == "off":
		self.Intermittent = alwaysOn == "off"
		self.PresenceFrom = cluster.FromSetting
	case self.Sleep != nil:
		self.Intermittent = true
		self.PresenceFrom = cluster.FromWake
	case self.Portable:
		self.Intermittent = true
		self.PresenceFrom = cluster.FromBattery
	case habit.IsPresumedIntermittent:
		self.Intermittent = true
		self.PresenceFrom = cluster.FromNewness
	default:
		self.Intermittent = habit.Intermittent
		self.PresenceFrom = cluster.FromHistory
	}

	self.StaysOn = !self.Intermittent && (alwaysOn == "on" || habit.StaysOn)
	self.NewlyIntermittent = self.IsTakenForIntermittent() && habit.IsNoticeDue
	self.CoversNightsSince = n.presence.CoversNightsSince()
}

// presenceOf returns what the choice of the voters needs to know about a member.
func (n *Node) presenceOf(id cluster.NodeID) consensus.Presence {
	node := n.View().Node(id)
	if node == nil || node.Version == "" {
		return consensus.Presence{}
	}

	// Leaving is only a guess for a node whose boot number is unknown.
	left := node.Leaving && node.Boot != 0
	return consensus.Presence{
		Known:        true,
		Intermittent: node.Intermittent,
		StaysOn:      node.StaysOn,
		Left:         left,
		Running:      node.Condition == cluster.Alive,
	}
}
