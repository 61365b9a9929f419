package cluster

import "time"

// UsualTurn is how long a request that waits for its model's load lets the requests of a busy model pass, unless loads are very slow.
const UsualTurn = time.Minute

// Urgency shortens that wait. The zero value is for an ordinary request.
type Urgency struct {
	Priority Priority      // requests with a lower one do not pass at all
	Patience time.Duration // how long the others may pass; 0 sets no limit
}
