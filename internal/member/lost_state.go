package member

import "github.com/ollamamax/ollamamax/internal/consensus"

// stateLost is the Status.Apart of a member that started without an agreed state, until another member sends it.
const stateLost = "it has no agreed state, because raft/raft.db in its data directory was empty or missing: " +
	"start the other machines of its cluster, which send the state. If no other machine has it, put back a backup of the whole " +
	"data directory. Without a backup, delete identity.key, membership.json and raft there; then a new cluster begins, without the keys"

// noteLostState logs it if this member has just opened an empty agreed state. The node runs anyway: it can answer prompts, and usually
// the leader sends the state in a moment.
func (m *Member) noteLostState() {
	if isEmpty(m.Agreed()) {
		m.withoutState.Store(true)
		m.log.Error("this machine answers prompts, but takes no part in changes to the cluster: "+stateLost, "data_dir", m.cfg.DataDir)
	}
}

// explainLostState adds the reason to the status of a member that still lacks its agreed state.
func (m *Member) explainLostState(s consensus.Status) consensus.Status {
	if s.Apart == "" && isEmpty(s) && m.withoutState.Load() {
		s.Apart = stateLost
	}
	return s
}

// isEmpty reports whether Raft has nothing of a cluster. The first entry of each cluster names a voter.
func isEmpty(s consensus.Status) bool { return len(s.Voters) == 0 }
