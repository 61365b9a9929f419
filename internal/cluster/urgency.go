package cluster

import "time"

// LongestTurn is how long a request that waits for its model's load lets the requests of a busy model pass.
const LongestTurn = time.Minute

// Urgency shortens that wait. The zero value is for an ordinary request.
type Urgency struct {
	Priority Priority // requests with a lower one do not pass at all
	// Sooner is subtracted from LongestTurn, for a client that cannot wait so long.
	Sooner time.Duration
}
