package cluster

import "time"

// MaxTurnWait is how long a request that waits for its model's load lets the requests of a busy model pass.
const MaxTurnWait = time.Minute

// Urgency shortens that wait. The zero value is for an ordinary request.
type Urgency struct {
	Priority Priority // requests with a lower one do not pass at all
	// Sooner is subtracted from MaxTurnWait, for a client that cannot wait so long.
	Sooner time.Duration
}

// Patience returns how long the request lets others of its own priority pass.
func (u Urgency) Patience() time.Duration { return MaxTurnWait - u.Sooner }
