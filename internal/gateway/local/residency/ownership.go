package residency

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The cluster shares an Ollama with the machine's owner, and Ollama does not tell who has loaded a model. But it moves the model's expiry
// whenever the model becomes idle. So an expiry that moves without a call of this node shows that another program has used the model.
// In doubt, a model is the owner's.

const (
	// expiryLag is how long after a response the list may take to show the model's new expiry.
	expiryLag = 3 * time.Second
	// OwnerPause is how long a model of the cluster counts as the owner's after another program has prompted it. Ollama alone would keep
	// it that long too.
	OwnerPause = DefaultKeepAlive
)

// IsOwners reports whether the machine's owner may have loaded the model, or is using it.
func (r Runner) IsOwners(now time.Time) bool {
	return !r.IsClusters || now.Sub(r.PromptedAt) < OwnerPause
}

func (r *runner) isSettled(now time.Time) bool { return len(r.calls) == 0 && !now.Before(r.settlesAt) }

// noteCaller records for whom a new call uses the runner.
func (s *State) noteCaller(r *runner, c *Call, now time.Time) {
	if r.isSettled(now) {
		r.mostSent = 0
	}

	isGone := !s.mayBeLoaded(r) || r.KeepAlive == AtOnce
	if isGone && r.isUnwanted() {
		r.IsClusters = c.ForCluster
		r.PromptedAt = time.Time{}
		r.isUnused = true
	}
	if c.ForOwner {
		r.IsClusters = false
	}
	if c.IsUse {
		r.noteUser(c.Guest)
	}
}

// noteUser records a use by a guest, or with "" by anybody else.
func (r *runner) noteUser(guest cluster.Guest) {
	if !r.isUnused && r.OnlyUsedBy != guest {
		guest = ""
	}
	r.OnlyUsedBy = guest
	r.isUnused = false
}

func (e Preloaded) apply(s *State, _ time.Time) { s.find(e.Key).noteUser("") }

// followExpiry records a runner's new expiry, and who has moved it. A program that chooses another keep-alive makes the model the owner's.
func (s *State) followExpiry(r *runner, expiresAt, now time.Time) {
	keepAlive := Rounded(expiresAt.Sub(now))

	// While the node has calls, only a keep-alive that is longer than any of them explains shows another program.
	isComparable := r.KeepAlive != 0 || r.mostSent > 0 || s.server.keepAlive != 0
	isOwnersChoice := isComparable && keepAlive > max(r.KeepAlive, r.mostSent, s.pendingFor(r), s.server.defaultKeepAlive())

	if r.isSettled(now) {
		isOwnersChoice = keepAlive != r.KeepAlive || !r.isListed()
		r.PromptedAt = now
		r.noteUser("")

		// An unload moves the expiry too.
		if expiresAt.After(now) {
			s.do(NoteUse{r.Model})
		}
	}
	if isOwnersChoice {
		r.IsClusters = false
		r.noteUser("")
		if keepAlive > s.server.defaultKeepAlive() {
			r.forgetKeepAlive()
		}
	}

	if len(r.calls) == 0 {
		r.sent = 0
	}
	r.ExpiresAt = expiresAt
	r.KeepAlive = keepAlive
	r.UsedAt = now
}
